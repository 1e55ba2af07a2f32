// Usage: node browser.mjs CHROMIUM URL. Evaluates each line of the input in the page, and prints the result as JSON.
import { createInterface } from "node:readline";
import { chromium } from "playwright-core";

const [executablePath, url] = process.argv.slice(2);
const browser = await chromium.launch({ executablePath });
const page = await browser.newPage();
await page.goto(url);
for await (const expression of createInterface({ input: process.stdin })) {
  console.log(JSON.stringify(await page.evaluate(expression)));
}
await browser.close();
