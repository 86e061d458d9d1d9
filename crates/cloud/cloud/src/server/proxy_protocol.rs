//! Reads the PROXY protocol header in which a load balancer passes on the client's address. It
//! reads no byte beyond the header, because the rest of the stream belongs to TLS or HTTP.

use std::net::IpAddr;

use casemate_installation::error::Result;
use proxy_header::{ParseConfig, ProxyHeader};
use tokio::io::{AsyncRead, AsyncReadExt as _};

/// The length of the shortest header, which is `PROXY UNKNOWN` and a line ending.
const BYTES_MIN: usize = 15;
const V1_START: &[u8] = b"PROXY ";
const V1_BYTES_MAX: usize = 107;
const V2_SIGNATURE: &[u8] = b"\r\n\r\n\0\r\nQUIT\n";
/// The version and command byte of a connection that the balancer opens for itself.
const V2_LOCAL: u8 = 0x20;

async fn read_header(stream: &mut (impl AsyncRead + Unpin)) -> Result<Vec<u8>> {
    let mut header = vec![0; BYTES_MIN];
    stream.read_exact(&mut header).await?;

    if header.starts_with(V2_SIGNATURE) {
        let length = [header[BYTES_MIN - 1], stream.read_u8().await?];
        header.push(length[1]);
        header.resize(header.len() + usize::from(u16::from_be_bytes(length)), 0);
        stream.read_exact(&mut header[BYTES_MIN + 1..]).await?;
    }
    while header.starts_with(V1_START) && !header.ends_with(b"\r\n") && header.len() < V1_BYTES_MAX
    {
        header.push(stream.read_u8().await?);
    }
    Ok(header)
}

/// Returns the client's address, or `None` if the header names no client, as in a balancer's health
/// check.
pub(super) async fn read_client(stream: &mut (impl AsyncRead + Unpin)) -> Result<Option<IpAddr>> {
    let header = read_header(stream).await?;
    // For the LOCAL command, the specification says to ignore the address family and the addresses.
    // The parser would validate them, so it is bypassed.
    if header.starts_with(V2_SIGNATURE) && header[V2_SIGNATURE.len()] == V2_LOCAL {
        return Ok(None);
    }

    let config = ParseConfig { include_tlvs: false, ..ParseConfig::default() };
    let (parsed, _) = ProxyHeader::parse(&header, config).map_err(std::io::Error::other)?;
    Ok(parsed.proxied_address().map(|it| it.source.ip().to_canonical()))
}

#[cfg(test)]
mod tests {
    use super::{V2_LOCAL, V2_SIGNATURE, read_client};

    #[tokio::test]
    async fn local_is_accepted_with_every_family_and_length() {
        for family in 0..=u8::MAX {
            for length in [0, 1, 11, 12, 36, 215, 216, 4_000_u16] {
                let head = [V2_SIGNATURE, &[V2_LOCAL, family], &length.to_be_bytes()].concat();
                let input = [&head[..], &vec![7; length.into()], b"rest"].concat();
                let mut stream = &input[..];
                assert_eq!(read_client(&mut stream).await.unwrap(), None);
                assert_eq!(stream, b"rest");
            }
        }
    }

    #[tokio::test]
    async fn a_changed_or_truncated_header_is_refused_or_ends_where_its_form_says() {
        let v2 = [V2_SIGNATURE, b"\x21\x11\0\x0c", &[1; 12]].concat();
        for header in [b"PROXY TCP4 192.0.2.1 192.0.2.2 1 2\r\n", &b"PROXY UNKNOWN\r\n"[..], &v2] {
            for index in 0..header.len() {
                assert!(read_client(&mut &header[..index]).await.is_err());
                for byte in 0..=u8::MAX {
                    let mut input = [header, b"rest"].concat();
                    input[index] = byte;
                    let mut stream = &input[..];
                    let is_accepted = read_client(&mut stream).await.is_ok();
                    let changes_length = header == v2 && index == 15;
                    assert!(is_accepted || byte != header[index]);
                    assert!(!is_accepted || changes_length || stream == b"rest", "{input:?}");
                }
            }
        }
    }
}
