//! Sends raw text to a peer's listeners.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;

use super::wait::deadline;

/// Sends `input` to a listener and reads until it closes.
pub fn send_request(address: &str, input: &str) -> String {
    let stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(deadline())).unwrap();
    exchange(BufReader::new(stream), input)
}

/// The same with the shell, whose greeting has a word that must be said first.
pub fn send_to_shell(address: &str, input: &str) -> String {
    let stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(deadline())).unwrap();
    let (mut stream, mut greeting) = (BufReader::new(stream), String::new());
    stream.read_line(&mut greeting).unwrap();
    let word = greeting.split("`hello ").nth(1).and_then(|rest| rest.split('`').next());
    exchange(stream, &format!("hello {}\n{input}", word.expect("a word")))
}

fn exchange(mut stream: BufReader<TcpStream>, input: &str) -> String {
    stream.get_mut().write_all(input.as_bytes()).unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).unwrap();
    answer
}
