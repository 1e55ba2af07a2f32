CREATE TABLE IF NOT EXISTS trades (
    effect_key text PRIMARY KEY,
    -- Not unique: the ledger forgets an id after 24 hours, and then accepts it as a new order.
    order_id   uuid NOT NULL,
    account    uuid NOT NULL,
    symbol     text NOT NULL,
    quantity   numeric NOT NULL,
    cost       numeric NOT NULL
);
