// Commands are not always sent again after a reconnection.
import Redis from "ioredis";
const redis = new Redis().on("error", () => {});
await redis.ping();
console.log("set up");
for (let i = 0; i < 3; i++) await redis.set("n", i).catch(() => {});
redis.disconnect();
