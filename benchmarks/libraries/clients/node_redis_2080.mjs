// A subscriber whose connection needs set-up commands fails to reconnect.
import { createClient } from "redis";
const sleep = (ms) => new Promise((wake) => setTimeout(wake, ms));
const [subscriber, publisher] = [0, 1].map(() => createClient({ database: 1 }).on("error", () => {}));
await Promise.all([subscriber.connect(), publisher.connect()]);
let received = 0;
await subscriber.subscribe("news", () => received++);
console.log("set up");
while (received < 3) {
  await publisher.publish("news", "x").catch(() => {});
  await sleep(2000);
}
process.exit(0);
