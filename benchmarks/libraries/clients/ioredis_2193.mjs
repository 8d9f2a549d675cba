// A command that is in flight when the connection drops is never settled.
import Redis from "ioredis";
const redis = new Redis({ autoResendUnfulfilledCommands: false }).on("error", () => {});
await redis.ping();
console.log("set up");
for (let i = 0; i < 3; i++) await redis.incr("n").catch(() => {});
redis.disconnect();
