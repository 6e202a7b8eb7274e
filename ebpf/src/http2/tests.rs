use proptest::prelude::*;

use super::*;

fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let mut bytes = (payload.len() as u32).to_be_bytes()[1..].to_vec();
    bytes.extend([kind, flags]);
    bytes.extend(stream.to_be_bytes());
    bytes.extend(payload);
    bytes
}

/// A header block: `:path` as a literal that is never indexed.
fn headers(path: &str) -> Vec<u8> {
    let mut block = vec![0x14, path.len() as u8];
    block.extend(path.as_bytes());
    block
}

/// A frame as the test expects it, with the parts of its data joined.
#[derive(Clone, Debug, PartialEq)]
enum Received {
    Path(u32, String, bool),
    Data(u32, Vec<u8>, bool),
    Missing(u32),
    Lost,
}

#[derive(Default)]
struct Frames(Vec<Received>);

impl Frames {
    fn take(&mut self, frame: Frame<'_>) {
        match frame {
            Frame::Headers { stream, headers, last } => {
                let path = String::from_utf8(headers[0].1.clone()).unwrap();
                self.0.push(Received::Path(stream, path, last));
            }
            Frame::Data { stream, begins: false, bytes, last } => match self.0.last_mut() {
                Some(Received::Data(open, data, end)) if *open == stream => {
                    data.extend(bytes);
                    *end = last;
                }
                _ => self.0.push(Received::Data(stream, bytes.to_vec(), last)),
            },
            Frame::Data { stream, bytes, last, .. } => {
                self.0.push(Received::Data(stream, bytes.to_vec(), last));
            }
            Frame::DataMissing(stream) => self.0.push(Received::Missing(stream)),
            Frame::Reset(..) => {}
            Frame::Lost => self.0.push(Received::Lost),
        }
    }
}

fn connection() -> impl Strategy<Value = Vec<(Received, Vec<u8>)>> {
    let data = prop::collection::vec(any::<u8>(), 0..200);
    let one = (0..5_u8, 0..50_u32, data, any::<bool>(), "/[a-z.]{1,40}/[A-Z][a-z]{1,9}");
    prop::collection::vec(one, 1..30).prop_map(|all| {
        let encode = |(kind, stream, data, last, path): (u8, u32, Vec<u8>, bool, String)| {
            let (stream, end) = (stream * 2 + 1, if last { END_STREAM } else { 0 });
            match kind {
                0 => {
                    let bytes = frame(HEADERS, END_HEADERS | end, stream, &headers(&path));
                    (Received::Path(stream, path, last), bytes)
                }
                1 => {
                    let block = headers(&path);
                    let (a, b) = block.split_at(block.len() / 2);
                    let mut bytes = frame(HEADERS, end, stream, a);
                    bytes.extend(frame(CONTINUATION, END_HEADERS, stream, b));
                    (Received::Path(stream, path, last), bytes)
                }
                2 => {
                    let mut payload = vec![3];
                    payload.extend(&data);
                    payload.extend([0; 3]);
                    let bytes = frame(DATA, PADDED | end, stream, &payload);
                    (Received::Data(stream, data, last), bytes)
                }
                _ => {
                    let mut bytes = frame(PING, 0, 0, &[0; 8]);
                    bytes.extend(frame(DATA, end, stream, &data));
                    (Received::Data(stream, data, last), bytes)
                }
            }
        };
        all.into_iter().map(encode).collect()
    })
}

proptest! {
    #[test]
    fn frames_are_the_same_for_any_segmentation(
        connection in connection(),
        cuts in prop::collection::vec(1..300_usize, 1..9),
    ) {
        let mut bytes = PREFACE.to_vec();
        bytes.extend(connection.iter().flat_map(|(_, bytes)| bytes.clone()));
        let mut reader = FrameReader::from_start(true);
        let mut received = Frames::default();
        let mut rest = &bytes[..];
        for size in cuts.iter().cycle() {
            let (piece, after) = rest.split_at(rest.len().min(*size));
            prop_assert!(reader.read(Piece::Bytes(piece), &mut |frame| received.take(frame)));
            rest = after;
            if rest.is_empty() {
                break;
            }
        }
        let sent: Vec<Received> = connection.into_iter().map(|(sent, _)| sent).collect();
        prop_assert_eq!(received.0, sent);
    }

    /// Segments hold whole frames here, as they mostly do, and some segments are missing.
    #[test]
    fn after_a_loss_only_the_lost_frames_are_missing(
        connection in connection(),
        lost in prop::collection::vec(any::<bool>(), 30),
    ) {
        let mut reader = FrameReader::mid_stream();
        let mut received = Frames::default();
        let mut expected = Vec::new();
        for ((sent, bytes), lost) in connection.into_iter().zip(lost) {
            if lost {
                reader.read(Piece::Missing(bytes.len() as u64), &mut |frame| received.take(frame));
            } else {
                reader.read(Piece::Bytes(&bytes), &mut |frame| received.take(frame));
                expected.push(sent);
            }
        }
        received.0.retain(|sent| *sent != Received::Lost);
        prop_assert_eq!(received.0, expected);
    }

    #[test]
    fn arbitrary_input_never_panics(pieces in prop::collection::vec(
        prop_oneof![
            prop::collection::vec(any::<u8>(), 0..80),
            (0..12_u8, any::<u8>(), 0..4_u32, prop::collection::vec(any::<u8>(), 0..20))
                .prop_map(|(kind, flags, stream, payload)| frame(kind, flags, stream, &payload)),
        ], 0..30)) {
        let mut reader = FrameReader::mid_stream();
        for piece in pieces {
            if piece.len() == 7 {
                reader.read(Piece::Missing(7), &mut |_| {});
            }
            reader.read(Piece::Bytes(&piece), &mut |_| {});
        }
    }
}

#[test]
fn missing_bytes_within_a_data_frame_affect_only_its_stream() {
    let mut bytes = frame(DATA, 0, 5, &[1; 100]);
    let next = frame(DATA, END_STREAM, 7, b"next");
    let mut reader = FrameReader::mid_stream();
    let mut received = Frames::default();
    bytes.truncate(50);
    reader.read(Piece::Bytes(&bytes), &mut |frame| received.take(frame));
    reader.read(Piece::Missing(40), &mut |frame| received.take(frame));
    reader.read(Piece::Bytes(&[1; 19]), &mut |frame| received.take(frame));
    reader.read(Piece::Bytes(&next), &mut |frame| received.take(frame));
    assert_eq!(received.0[1], Received::Missing(5));
    assert_eq!(received.0.last(), Some(&Received::Data(7, b"next".to_vec(), true)));
}

#[test]
fn another_protocol_is_recognised() {
    let tls = [0x16, 3, 1, 2, 0, 1, 0, 1, 0xfc];
    assert!(!FrameReader::from_start(true).read(Piece::Bytes(&tls), &mut |_| {}));
}

#[test]
fn a_frame_of_a_large_entry_is_read_from_many_segments() {
    let data = vec![7; 256 * 1024];
    let (mut reader, mut frames) = (FrameReader::mid_stream(), Frames::default());
    for segment in frame(DATA, 0, 1, &data).chunks(60_000) {
        reader.read(Piece::Bytes(segment), &mut |frame| frames.take(frame));
    }
    assert!(frames.0 == [Received::Data(1, data, false)]);
}
