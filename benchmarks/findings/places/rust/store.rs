//! A set on two servers. Each stores a value, and answers once the other one has stored it too.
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

    fn on_add(&mut self, client: &str, value: u32) {
        self.persist(value);
        self.send(&self.peer, format!("copy {value} {client}"));
    }

    fn on_copy(&mut self, client: &str, value: u32) {
        self.persist(value);
        self.send(&self.peer, format!("copied {value} {client}"));
    }

    fn handle(&mut self, sender: &str, text: &str) {
        match text.split(' ').collect::<Vec<_>>()[..] {
            ["add", value] => self.on_add(sender, value.parse().unwrap()),
            ["copy", value, client] => self.on_copy(client, value.parse().unwrap()),
            ["copied", _, client] => self.send(client, "ok".into()),
            _ => self.send(sender, self.values.iter().map(|value| format!("{value} ")).collect()),
        }
    }
}

fn main() {
    let mut file = OpenOptions::new().read(true).append(true).create(true).open("log").unwrap();
    let values = recover(&mut file);
    let socket = UdpSocket::bind("0.0.0.0:8000").unwrap();
    let peer = format!("{}:8000", std::env::args().nth(1).unwrap());
    let mut store = Store { values, log: BufWriter::new(file), socket, peer };
    let mut buffer = [0; 100];
    loop {
        if let Ok((size, sender)) = store.socket.recv_from(&mut buffer) {
            store.handle(&sender.to_string(), &String::from_utf8_lossy(&buffer[..size]));
        }
    }
}
