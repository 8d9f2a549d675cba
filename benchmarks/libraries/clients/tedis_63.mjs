// A write neither returns nor fails once the connection is lost.
import tedis from "tedis";
const redis = new tedis.Tedis();
redis.on("error", () => {});
await redis.set("n", "0");
console.log("set up");
for (let i = 0; i < 3; i++) await redis.set("n", `${i}`).catch(() => {});
process.exit(0);
