//! A field that the JSON of the CLI or of the gateway leaves out gets the value that serde would give it.

use mosaik::{dynamic::Client, services::Metadata};
use mosaik_tests::{simulate, within};
use serde::{Deserialize, Serialize};
use serde_json::json;

#[derive(Clone, Serialize, Deserialize)]
struct Card {
    #[serde(default = "usual_limit")]
    limit: Option<u8>,
    floor: Option<u8>,
}

fn usual_limit() -> Option<u8> {
    Some(100)
}

struct Issuer;

#[mosaik::service(name = "issuer of cards")]
impl Issuer {
    #[call]
    fn issue(&self, card: Card) -> Card {
        card
    }
}

#[test]
fn omitted_option_gets_its_declared_default() {
    simulate(1, 2, async |fleet| {
        let _serving = Issuer.serve(&fleet.nodes[0]);
        within(Issuer::client(&fleet.nodes[1]).when().online()).await;
        let client = Client::new(&fleet.nodes[1]).portable();
        let method = within(client.method("issuer of cards", "issue", None)).await;
        let method = method.unwrap();
        for (card, limit) in [(json!({}), Some(100)), (json!({ "limit": null }), None)] {
            let request = [json!({ "card": card }).into()];
            let answers = within(method.call(&request, Metadata::default())).await;
            let answer = within(answers.unwrap().recv()).await.unwrap().unwrap();
            let expected = json!({ "limit": limit, "floor": null });
            assert_eq!(answer.value.to_value(), expected);
        }
    });
}
