// A command that was in flight stays pending for ever if the client gives up reconnecting.
import Redis from "ioredis";
const redis = new Redis({ retryStrategy: (tries) => (tries < 3 ? 100 : null) }).on("error", () => {});
await redis.ping();
console.log("set up");
for (let i = 0; i < 3; i++) await redis.set("n", i).catch(() => {});
redis.disconnect();
