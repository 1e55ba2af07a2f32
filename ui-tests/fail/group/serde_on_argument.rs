#[mosaik::group]
#[derive(Default)]
struct Bank(u8);

#[mosaik::group]
impl Bank {
    #[command]
    fn sign(&mut self, #[serde(with = "long_array")] signature: [u8; 65]) {
        self.0 = signature[0];
    }
}

async fn run(network: &mosaik::Network) {
    let _ = Bank::join(network).sign([0; 65]).await;
}

fn main() {}
