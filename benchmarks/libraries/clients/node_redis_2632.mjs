// After the server was away for a moment, the client neither reconnects nor fails.
import { createClient } from "redis";
const client = createClient({ database: 1 }).on("error", () => {});
await client.connect();
console.log("set up");
for (let i = 0; i < 3; i++) await client.set("n", i).catch(() => {});
process.exit(0);
