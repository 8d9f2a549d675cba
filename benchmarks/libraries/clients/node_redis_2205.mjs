// Without an offline queue and with timeouts, a command still hangs when the network is lost.
import { createClient } from "redis";
const socket = { timeout: 1000, connectTimeout: 1000 };
const client = createClient({ disableOfflineQueue: true, socket }).on("error", () => {});
await client.connect();
console.log("set up");
for (let i = 0; i < 3; i++) await client.get("n").catch(() => {});
process.exit(0);
