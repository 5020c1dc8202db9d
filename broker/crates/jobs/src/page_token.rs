//! Creates tokens that a client sends back, such as page tokens. A token has a text and a checksum, which also covers
//! the request that the token is for. The node keeps no state for it, so a token is still valid after a restart.

/// Returns a token with this text. It is valid only for this request.
pub fn seal(text: &str, request: &[u8]) -> String {
    format!("{text}.{:08x}", checksum(text, request))
}

/// Returns the text of a token. Returns `None` if the token belongs to another request or is damaged.
pub fn open<'a>(token: &'a str, request: &[u8]) -> Option<&'a str> {
    let (text, sum) = token.rsplit_once('.')?;
    let fits = u32::from_str_radix(sum, 16).ok()? == checksum(text, request);
    fits.then_some(text)
}

fn checksum(text: &str, request: &[u8]) -> u32 {
    crc32c::crc32c_append(crc32c::crc32c(text.as_bytes()), request)
}
