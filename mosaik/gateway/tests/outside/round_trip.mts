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
console.log(JSON.stringify(data));
