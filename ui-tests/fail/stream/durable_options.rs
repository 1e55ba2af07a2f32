#[mosaik::stream(retain = "7d")]
struct NoJoin;

#[mosaik::stream(join = always, founders = 3)]
struct NoRetain;

#[mosaik::stream(key = "account")]
struct KeyAsOption;

#[mosaik::stream(retain = "7d", join = always, history = 3)]
struct Volatile;

#[mosaik::stream(retain = "7d", join = always, lag = disconnect)]
struct Policy;

#[mosaik::stream(retain = "7d", join = always, retain_bytes = "50GB")]
struct Unit;

#[mosaik::stream(retain = "7d", join = always, retain_bytes = "1KiB")]
struct Small;

#[mosaik::stream(retain = "7d", join = always)]
struct Generic<T>(T);

fn main() {}
