// Runs the cases of ../../security/test_clients.py. ../../security/cases.py describes them, and the lines that are read and printed.
'use strict'

const { readFileSync } = require('fs')
const { setTimeout: sleep } = require('timers/promises')
const { Kafka, Partitioners, logLevel } = require('kafkajs')

function clientOf({ address, ca, certificate, mechanism, user, password }) {
  const pem = certificate ? readFileSync(certificate) : undefined
  const login = { mechanism: mechanism.toLowerCase(), username: user, password, oauthBearerProvider: async () => ({ value: password }) }
  return new Kafka({
    brokers: [address],
    ssl: ca ? { ca: readFileSync(ca), key: pem, cert: pem } : undefined,
    sasl: mechanism ? login : undefined,
    logLevel: logLevel.NOTHING,
    // The default of one second is too short for many TLS handshakes on a busy machine.
    connectionTimeout: 10000,
    // The default of ten seconds is longer than the short sessions, so that each request would begin with a login.
    reauthenticationThreshold: 1000,
  })
}

// Sends the held record, and then the numbered ones at their times.
async function produce(producer, { topic, hold, count, pause_ms, size }) {
  await producer.send({ topic, messages: [{ value: 'held', headers: { 'chronos-deliver-after': hold } }] })
  const began = Date.now()
  for (let i = 0; i < Number(count); i++) {
    await sleep(Math.max(0, began + i * pause_ms - Date.now()))
    await producer.send({ topic, messages: [{ value: String(i).padEnd(size) }] })
  }
}

async function consume(consumer, { topic, count, patience_s }) {
  const records = []
  const values = new Set()
  let next = 0
  await consumer.connect()
  await consumer.subscribe({ topics: [topic], fromBeginning: true })
  await consumer.run({
    autoCommit: false,
    eachMessage: async ({ message }) => {
      const value = message.value.toString().trim()
      values.add(value)
      records.push(`${value}@${message.offset}`)
      next = Number(message.offset) + 1
    },
  })
  const deadline = Date.now() + patience_s * 1000
  while (values.size <= Number(count) && Date.now() < deadline) await sleep(50)
  await consumer.commitOffsets([{ topic, partition: 0, offset: String(next) }])
  return records
}

async function run(line) {
  const fields = Object.fromEntries(line.split('\t').map(field => field.split(/=(.*)/, 2)))
  const kafka = clientOf(fields)
  const producer = kafka.producer({ createPartitioner: Partitioners.DefaultPartitioner })
  const consumer = kafka.consumer({ groupId: fields.topic, maxWaitTimeInMs: 500 })
  try {
    await producer.connect()
    const [records] = await Promise.all([consume(consumer, fields), produce(producer, fields)])
    console.log(`${fields.topic}\tconsumed\t${records.join(' ')}`)
  } catch (error) {
    const outcome = error.name === 'KafkaJSSASLAuthenticationError' ? 'refused' : 'failed'
    console.log(`${fields.topic}\t${outcome}\t${error.name}: ${error.message}`)
  }
  await Promise.all([producer.disconnect(), consumer.disconnect()])
}

Promise.all(readFileSync(0, 'utf8').split('\n').filter(Boolean).map(run)).then(() => process.exit(0))
