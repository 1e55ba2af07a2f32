//! A NAT for one node, which changes its mapping at each line of input.

use std::{
    io,
    net::{SocketAddr, UdpSocket},
    sync::{Arc, Mutex, OnceLock},
    thread,
};

/// The port at which the inner node reaches the outer node.
pub(crate) const PORT: u16 = 4001;

/// Forwards the packets that arrive at `PORT` to `outer`, from another port after each line of input.
pub(crate) fn run(outer: SocketAddr) -> anyhow::Result<()> {
    let inside = Arc::new(UdpSocket::bind(("0.0.0.0", PORT))?);
    let inner = Arc::new(OnceLock::new());
    let mapping = Arc::new(Mutex::new(Arc::new(UdpSocket::bind("0.0.0.0:0")?)));
    let current = {
        let mapping = mapping.clone();
        move || mapping.lock().expect("no panic").clone()
    };
    let (from, sender, outside) = (inside.clone(), inner.clone(), current.clone());
    forward(from, move |packet, source| {
        sender.get_or_init(|| source);
        outside().send_to(packet, outer)
    });
    loop {
        let (own, current, inside, inner) =
            (current(), current.clone(), inside.clone(), inner.clone());
        forward(own.clone(), move |packet, _| match inner.get() {
            Some(inner) if Arc::ptr_eq(&own, &current()) => inside.send_to(packet, inner),
            _ => Ok(0),
        });
        println!("mapped");
        if io::stdin().read_line(&mut String::new())? == 0 {
            return Ok(());
        }
        *mapping.lock().expect("no panic") = Arc::new(UdpSocket::bind("0.0.0.0:0")?);
    }
}

/// Passes each packet of a socket and its source to `send`, on a new thread.
fn forward(
    socket: Arc<UdpSocket>,
    send: impl Fn(&[u8], SocketAddr) -> io::Result<usize> + Send + 'static,
) {
    thread::spawn(move || {
        let mut packet = vec![0; 65_536];
        loop {
            match socket
                .recv_from(&mut packet)
                .and_then(|(len, source)| send(&packet[..len], source))
            {
                Ok(_) => {}
                Err(error) => println!("a packet was lost: {error}"),
            }
        }
    });
}
