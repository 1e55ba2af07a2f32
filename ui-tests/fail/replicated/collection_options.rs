#[mosaik::replicated]
struct Shop {
    #[collection(gone)]
    orders: mosaik::collections::Counter,
    #[collection(name = "a b")]
    trades: mosaik::collections::Counter,
    #[collection(name = "orders")]
    open: mosaik::collections::Counter,
}

#[mosaik::replicated]
struct Count(#[collection(retired)] mosaik::collections::Counter);

fn main() {}
