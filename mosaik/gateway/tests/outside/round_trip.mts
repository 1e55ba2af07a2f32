// Places an order through the types that openapi-typescript has generated, and prints the order that comes back.
import createClient from "openapi-fetch";
import type { paths } from "./shop.js";

const client = createClient<paths>({ baseUrl: "http://127.0.0.1:8700" });
const most = 2n ** 64n - 1n;
const placed = new Date("2027-01-01T10:00:00.250Z");
const order = { id: crypto.randomUUID(), cents: most.toString(), placed: placed.toISOString() };
await client.POST("/v1/groups/till/call/place", { body: { order } });
const { data, error } = await client.POST("/v1/groups/till/call/order", { body: {} });
if (!data || data.id !== order.id || BigInt(data.cents) !== most || Date.parse(data.placed) !== placed.getTime()) {
  throw new Error(JSON.stringify(error ?? data));
}

const batch = await client.POST("/v1/topics/trades/batch", { body: [{ market: "BTC", cents: "1" }] });
const last = await client.GET("/v1/topics/trades", { params: { query: { last: 1 } } });
if (!batch.data || last.data?.datums[0].position !== batch.data.positions[0]) {
  throw new Error(JSON.stringify([batch.error ?? batch.data, last.error ?? last.data]));
}

const key = JSON.stringify([1, order.id]);
const create = () =>
  client.PUT("/v1/stores/shop/shelves/items/{key}", { params: { path: { key }, header: { "If-None-Match": "*" } }, body: "Buy" });
const statuses = [(await create()).response.status, (await create()).response.status];
const page = await client.GET("/v1/stores/shop/shelves/items", { params: { query: { from: key, limit: 1 } } });
if (statuses.join() !== "200,412" || JSON.stringify(page.data?.items[0].key) !== key) {
  throw new Error(JSON.stringify([statuses, page.error ?? page.data]));
}
console.log(JSON.stringify(data));
