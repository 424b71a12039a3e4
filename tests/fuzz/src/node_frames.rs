//! Fuzzes what a gateway and a board that is a node read from each other.

use ed25519_dalek::SigningKey;
use husk_mcu_wire::frame::{Frame, MAX_FRAME, Reader};
use husk_mcu_wire::node::channel::{self, Initiator, MAX_MESSAGE};
use husk_mcu_wire::node::{self, Identity, Request, Response, VERSION};

/// Reads the bytes as each kind of message, and as each step of the encrypted channel.
pub fn node_frames(bytes: &[u8]) {
    messages(bytes);

    if let Some(identity) = Identity::read(bytes) {
        assert!(Identity::read(&identity.to_bytes()) == Some(identity));
    }
    // A handshake takes longer than a thousand messages.
    if bytes.first() == Some(&0xff) {
        handshake(&bytes[1..]);
    }
}

/// A message must round-trip, and no order may have a valid signature.
fn messages(bytes: &[u8]) {
    let frame = Frame { version: VERSION, sequence: 0, message: bytes };
    let mut wire = [0; MAX_FRAME];
    let mut reader = Reader::default();

    if let Some(request) = node::read::<Request<'_>>(frame) {
        if let Request::Order { order, signature } = request {
            assert!(!order.is_signed_by(gateway_key().verifying_key().as_bytes(), signature));
        }
        if let Some(sent) = node::write(0, &request, &mut wire) {
            assert_eq!(node::read(crate::frames::receive(&mut reader, sent)), Some(request));
        }
    }

    if let Some(response) = node::read::<Response>(frame)
        && let Some(sent) = node::write(0, &response, &mut wire)
    {
        assert_eq!(node::read(crate::frames::receive(&mut reader, sent)), Some(response));
    }
}

/// No side may accept a message that the bytes have changed or replaced.
fn handshake(bytes: &[u8]) {
    let key = gateway_key();
    let identity =
        Identity { id: [0; 16], secret: [2; 32], gateway_key: key.verifying_key().to_bytes(), gateway_address: None };
    let greet = || Initiator::new(&identity, b"nonce").expect("a valid key");
    let change =
        |message: &[u8]| Vec::from_iter(message.iter().zip(bytes.iter().chain(&[0; MAX_MESSAGE])).map(|(a, b)| a ^ b));

    let (mut board, greeting) = greet();
    assert!(channel::accept(&key, [3; 32], bytes).is_none() || bytes == greeting);
    assert_eq!(channel::accept(&key, [3; 32], &change(&greeting)).is_some(), change(&greeting) == greeting);

    let (_, reply, mut gateway) = channel::accept(&key, [3; 32], &greeting).expect("a valid greeting");
    assert_eq!(greet().0.finish(&change(&reply)).is_some(), change(&reply) == reply);

    let mut board = board.finish(&reply).expect("a valid reply");
    let Some(sealed) = board.seal(bytes, &mut [0; MAX_MESSAGE]).map(<[u8]>::to_vec) else {
        return assert!(bytes.len() > MAX_FRAME);
    };
    assert_eq!(gateway.open(&sealed, &mut [0; MAX_FRAME]), Some(bytes));
    assert_eq!(gateway.open(&sealed, &mut [0; MAX_FRAME]), None, "a replay");
    assert_eq!(board.open(bytes, &mut [0; MAX_FRAME]), None);
}

fn gateway_key() -> SigningKey {
    SigningKey::from_bytes(&[1; 32])
}
