// `scripts/lint.sh` names the folder in which eslint is installed.
'use strict'

const js = require('@eslint/js')

const globals = { Buffer: 'readonly', console: 'readonly', process: 'readonly', setTimeout: 'readonly', clearTimeout: 'readonly' }

module.exports = [
  js.configs.recommended,
  { languageOptions: { sourceType: 'commonjs', globals: { ...globals, module: 'writable', require: 'readonly' } } },
  // The type checker knows the names that a browser has.
  { files: ['**/assets/console.js'], languageOptions: { sourceType: 'module' }, rules: { 'no-undef': 'off' } },
]
