//! A set on two servers. A server answers once the other one has stored the same values.
use std::collections::BTreeSet;
use std::fs::{File, OpenOptions};
use std::io::{BufWriter, Read, Write};
use std::net::UdpSocket;

struct Store { values: BTreeSet<u32>, log: BufWriter<File>, socket: UdpSocket, peer: String }

fn recover(file: &mut File) -> BTreeSet<u32> {
    let mut bytes = Vec::new();
    file.read_to_end(&mut bytes).unwrap();
    let records = bytes.chunks_exact(4);
    records.map(|record| u32::from_be_bytes(record.try_into().unwrap())).collect()
}

impl Store {
    fn persist(&mut self, value: u32) {
        self.log.write_all(&value.to_be_bytes()).unwrap();
        self.log.flush().unwrap();
        self.log.get_ref().sync_data().unwrap();
        self.values.insert(value);
    }

    fn send(&self, address: &str, text: String) {
        let _ = self.socket.send_to(text.as_bytes(), address);
    }

    fn merge(&mut self, words: &[&str]) -> String {
        for value in words.iter().map(|word| word.parse().unwrap()) {
            if !self.values.contains(&value) {
                self.persist(value);
            }
        }
        self.values.iter().map(|value| format!("{value} ")).collect()
    }

    fn handle(&mut self, sender: &str, text: &str) {
        let words: Vec<_> = text.split_whitespace().collect();
        let values = self.merge(&words[2..]);
        match words[0] {
            "request" => self.send(&self.peer, format!("copy {sender} {values}")),
            "copy" => self.send(&self.peer, format!("copied {} {values}", words[1])),
            _ => self.send(words[1], values),
        }
    }
}

fn main() {
    let mut file = OpenOptions::new().read(true).append(true).create(true).open("log").unwrap();
    let values = recover(&mut file);
    let socket = UdpSocket::bind("0.0.0.0:8000").unwrap();
    let peer = format!("{}:8000", std::env::args().nth(1).unwrap());
    let mut store = Store { values, log: BufWriter::new(file), socket, peer };
    let mut buffer = [0; 65535];
    loop {
        if let Ok((size, sender)) = store.socket.recv_from(&mut buffer) {
            store.handle(&sender.to_string(), &String::from_utf8_lossy(&buffer[..size]));
        }
    }
}
