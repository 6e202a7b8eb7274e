//! Object storage that fails on request, as real storage does: it is too busy, full, or closes connections.
//!
//! Speaks the part of S3's protocol that Google Cloud Storage understands too. It ignores credentials, and keeps all
//! objects of its one bucket, `backups`, in memory.

use std::collections::BTreeMap;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::ops::Range;
use std::sync::Arc;
use std::thread;

use parking_lot::Mutex;

const BUCKET: &str = "backups";
/// Names in a list; the next request continues after them.
const LISTED_MAX: usize = 20;
/// Uploads and downloads of this size can be cut off: shorter ones are in one packet.
const LARGE_BYTES: usize = 1 << 20;

/// What goes wrong.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// Every request is refused for now.
    SlowDown,
    /// Connections are closed in the middle of large uploads.
    CutUploads,
    /// Connections are closed in the middle of large downloads.
    CutDownloads,
    /// Nothing more can be stored.
    Full,
    /// The credentials have expired.
    Expired,
}

impl Fault {
    /// Whether a request is affected, which may be an upload.
    fn affects(self, is_upload: bool, bytes: usize) -> bool {
        match self {
            Fault::SlowDown | Fault::Expired => true,
            Fault::Full => is_upload,
            Fault::CutUploads => is_upload && bytes >= LARGE_BYTES,
            // Decided when the object is known.
            Fault::CutDownloads => false,
        }
    }

    /// As MinIO, Ceph and S3 say it.
    fn answer(self) -> Answer {
        match self {
            Fault::SlowDown => Answer::error(503, "SlowDown", "Please reduce your request rate."),
            Fault::Expired => Answer::error(400, "ExpiredToken", "The provided token has expired."),
            _ => Answer::error(403, "QuotaExceeded", "The bucket's quota is exceeded."),
        }
    }
}

#[derive(Default)]
struct State {
    objects: BTreeMap<String, Vec<u8>>,
    uploads: BTreeMap<String, BTreeMap<u32, Vec<u8>>>,
    uploads_begun: u64,
    /// How many more requests it affects.
    fault: Option<(Fault, u32)>,
}

impl State {
    fn strike(&mut self, is_hit: impl Fn(Fault) -> bool) -> Option<Fault> {
        let (fault, left) =
            self.fault.as_mut().filter(|(fault, left)| *left > 0 && is_hit(*fault))?;
        *left -= 1;
        Some(*fault)
    }
}

/// A storage server. It ends with the process.
pub struct Storage {
    /// Where it listens.
    pub port: u16,
    state: Arc<Mutex<State>>,
}

impl Storage {
    /// Starts it.
    pub fn start() -> Storage {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a free port");
        let port = listener.local_addr().expect("it is bound").port();
        let state = Arc::<Mutex<State>>::default();
        let shared = Arc::clone(&state);
        thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let state = Arc::clone(&shared);
                // A client that leaves ends its connection with an error.
                thread::spawn(move || drop(serve(&stream, &state)));
            }
        });
        Storage { port, state }
    }

    /// Lets the next requests that it can affect fail.
    pub fn fail(&self, fault: Fault, requests: u32) {
        self.state.lock().fault = Some((fault, requests));
    }

    /// How many more requests the fault can affect.
    pub fn failures_left(&self) -> u32 {
        self.state.lock().fault.map_or(0, |(_, left)| left)
    }

    /// Ends the fault.
    pub fn heal(&self) {
        self.state.lock().fault = None;
    }

    /// The names of all objects.
    pub fn names(&self) -> Vec<String> {
        self.state.lock().objects.keys().cloned().collect()
    }

    /// The settings of `ringfort admin` for `s3://backups`.
    pub fn variables(&self) -> Vec<(&'static str, String)> {
        vec![
            ("AWS_ENDPOINT_URL", format!("http://127.0.0.1:{}", self.port)),
            ("AWS_ACCESS_KEY_ID", "any".into()),
            ("AWS_SECRET_ACCESS_KEY", "any".into()),
            ("AWS_REGION", "any".into()),
        ]
    }

    /// The same for `gs://backups`.
    pub fn google_variables(&self) -> Vec<(&'static str, String)> {
        let key = serde_json::json!({
            "gcs_base_url": format!("http://127.0.0.1:{}", self.port), "disable_oauth": true,
            "client_email": "", "private_key": "", "private_key_id": "",
        });
        vec![("GOOGLE_SERVICE_ACCOUNT_KEY", key.to_string())]
    }
}

struct Request {
    method: String,
    bucket: String,
    name: String,
    query: BTreeMap<String, String>,
    range: Option<Range<usize>>,
    length: usize,
}

impl Request {
    /// `None`: the client has left.
    fn read(input: &mut impl BufRead) -> io::Result<Option<Request>> {
        let mut line = String::new();
        if input.read_line(&mut line)? == 0 {
            return Ok(None);
        }
        let mut words = line.split(' ').map(str::to_owned);
        let (method, target) = (words.next().unwrap_or_default(), words.next().unwrap_or_default());
        let (path, query) = target.split_once('?').unwrap_or((&target, ""));
        let path = decoded(path);
        let (bucket, name) = path[1..].split_once('/').unwrap_or((&path[1..], ""));
        let query = query.split('&').map(|pair| pair.split_once('=').unwrap_or((pair, "")));
        let query = query.map(|(name, value)| (name.to_owned(), decoded(value))).collect();
        let (bucket, name) = (bucket.to_owned(), name.to_owned());
        let mut request = Request { method, bucket, name, query, range: None, length: 0 };
        loop {
            let mut line = String::new();
            input.read_line(&mut line)?;
            let Some((name, value)) = line.trim_end().split_once(": ") else {
                return Ok(Some(request));
            };
            match name.to_ascii_lowercase().as_str() {
                "content-length" => request.length = value.parse().expect("a length"),
                "range" => {
                    let (from, to) = value["bytes=".len()..].split_once('-').expect("a range");
                    let end = to.parse().map_or(usize::MAX, |last: usize| last + 1);
                    request.range = Some(from.parse().expect("a number")..end);
                }
                _ => {}
            }
        }
    }

    fn query(&self, name: &str) -> Option<&str> {
        self.query.get(name).map(String::as_str)
    }

    fn is_upload(&self) -> bool {
        self.method == "PUT" || (self.method == "POST" && self.query("delete").is_none())
    }
}

fn decoded(text: &str) -> String {
    let mut parts = text.split('%');
    let mut bytes = parts.next().unwrap_or_default().as_bytes().to_vec();
    for part in parts {
        bytes.push(u8::from_str_radix(&part[..2], 16).expect("an encoded byte"));
        bytes.extend(&part.as_bytes()[2..]);
    }
    String::from_utf8(bytes).expect("names are UTF-8")
}

struct Answer {
    status: u16,
    headers: String,
    body: Vec<u8>,
}

impl Answer {
    fn new(body: impl Into<Vec<u8>>) -> Answer {
        // Clients want the version of what they read or store.
        Answer { status: 200, headers: "ETag: \"1\"\r\n".into(), body: body.into() }
    }

    fn error(status: u16, code: &str, message: &str) -> Answer {
        let body = format!("<Error><Code>{code}</Code><Message>{message}</Message></Error>");
        Answer { status, ..Answer::new(body) }
    }

    fn write(&self, mut to: &TcpStream, bytes: usize) -> io::Result<()> {
        let Answer { status, headers, body } = self;
        let length = body.len();
        write!(to, "HTTP/1.1 {status} -\r\n{headers}Content-Length: {length}\r\n\r\n")?;
        to.write_all(&body[..bytes.min(length)])
    }
}

fn serve(stream: &TcpStream, state: &Mutex<State>) -> io::Result<()> {
    let mut input = BufReader::new(stream);
    while let Some(request) = Request::read(&mut input)? {
        let (is_upload, length) = (request.is_upload(), request.length);
        let fault = state.lock().strike(|fault| fault.affects(is_upload, length));
        if fault == Some(Fault::CutUploads) {
            input.read_exact(&mut vec![0; length / 2])?;
            return stream.shutdown(std::net::Shutdown::Both);
        }
        let mut body = vec![0; length];
        input.read_exact(&mut body)?;
        let answer = fault.map_or_else(|| answer(&request, body, state), Fault::answer);
        let is_long = request.method == "GET" && answer.body.len() >= LARGE_BYTES;
        if is_long && state.lock().strike(|fault| fault == Fault::CutDownloads).is_some() {
            answer.write(stream, answer.body.len() / 2)?;
            return stream.shutdown(std::net::Shutdown::Both);
        }
        answer.write(stream, usize::MAX)?;
    }
    Ok(())
}

fn answer(request: &Request, body: Vec<u8>, state: &Mutex<State>) -> Answer {
    if request.bucket != BUCKET {
        return Answer::error(404, "NoSuchBucket", "The bucket does not exist.");
    }
    let state = &mut *state.lock();
    let upload = request.query("uploadId").map(str::to_owned);
    match (request.method.as_str(), upload) {
        ("PUT", None) => {
            state.objects.insert(request.name.clone(), body);
            Answer::new("")
        }
        ("PUT", Some(upload)) => {
            let number = request.query("partNumber").and_then(|number| number.parse().ok());
            // A part may arrive after its upload was aborted.
            let Some(parts) = state.uploads.get_mut(&upload) else {
                return Answer::error(404, "NoSuchUpload", "The upload does not exist.");
            };
            parts.insert(number.expect("a part has a number"), body);
            Answer::new("")
        }
        ("POST", Some(upload)) => {
            let parts = state.uploads.remove(&upload).expect("an upload that was begun");
            state.objects.insert(request.name.clone(), parts.into_values().flatten().collect());
            Answer::new("<R><ETag>1</ETag></R>")
        }
        ("POST", None) if request.query("uploads").is_some() => {
            state.uploads_begun += 1;
            let id = state.uploads_begun.to_string();
            let answer = format!("<R><UploadId>{id}</UploadId></R>");
            state.uploads.insert(id, BTreeMap::new());
            Answer::new(answer)
        }
        ("POST", None) => delete_many(&String::from_utf8_lossy(&body), state),
        ("DELETE", upload) => {
            match upload {
                Some(upload) => drop(state.uploads.remove(&upload)),
                None => drop(state.objects.remove(&request.name)),
            }
            Answer { status: 204, ..Answer::new("") }
        }
        _ if request.name.is_empty() => list(request, state),
        _ => read(request, state),
    }
}

fn delete_many(body: &str, state: &mut State) -> Answer {
    let names = body.split("<Key>").skip(1).filter_map(|rest| rest.split("</Key>").next());
    let deleted = names.map(|name| {
        state.objects.remove(name);
        format!("<Deleted><Key>{name}</Key></Deleted>")
    });
    Answer::new(format!("<DeleteResult>{}</DeleteResult>", deleted.collect::<String>()))
}

fn list(request: &Request, state: &State) -> Answer {
    let (prefix, after) = (request.query("prefix"), request.query("continuation-token"));
    let wanted = state.objects.iter().filter(|(name, _)| {
        name.starts_with(prefix.unwrap_or_default())
            && after.is_none_or(|after| name.as_str() > after)
    });
    let listed: Vec<_> = wanted.take(LISTED_MAX + 1).collect();
    let mut text = format!("<R><IsTruncated>{}</IsTruncated>", listed.len() > LISTED_MAX);
    if let Some((next, _)) = listed.get(LISTED_MAX - 1).filter(|_| listed.len() > LISTED_MAX) {
        text += &format!("<NextContinuationToken>{next}</NextContinuationToken>");
    }
    for (name, object) in listed.iter().take(LISTED_MAX) {
        let size = object.len();
        text += &format!(
            "<Contents><Key>{name}</Key><Size>{size}</Size>\
             <LastModified>2100-01-01T00:00:00.000Z</LastModified></Contents>"
        );
    }
    Answer::new(text + "</R>")
}

fn read(request: &Request, state: &State) -> Answer {
    let Some(object) = state.objects.get(&request.name) else {
        return Answer::error(404, "NoSuchKey", "The key does not exist.");
    };
    let modified = "Last-Modified: Thu, 01 Jan 2026 00:00:00 GMT\r\n";
    let Some(range) = &request.range else {
        let answer = Answer::new(&object[..]);
        return Answer { headers: answer.headers + modified, ..answer };
    };
    let (start, end, size) = (range.start, range.end.min(object.len()), object.len());
    let answer = Answer::new(&object[start..end]);
    let headers =
        format!("{}{modified}Content-Range: bytes {start}-{}/{size}\r\n", answer.headers, end - 1);
    Answer { status: 206, headers, ..answer }
}
