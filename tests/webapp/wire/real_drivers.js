// Real drivers from npm: a pool, prepared statements, and one connection to Redis that all requests share.
const express = require("express");
const Redis = require("ioredis");
const mysql = require("mysql2/promise");
const request = require("supertest");

const pool = mysql.createPool(process.env.DATABASE_URL);
const redis = new Redis(process.env.REDIS_URL);
const app = express();

function take(lock) {
  return async function buy(request, response) {
    const connection = await pool.getConnection();
    await connection.beginTransaction();
    const [[item]] = await connection.execute(`SELECT n FROM stock WHERE slug = ? ${lock}`, [request.params.slug]);
    await connection.execute("UPDATE stock SET n = ? WHERE slug = ?", [item.n - 1, request.params.slug]);
    await connection.commit();
    connection.release();
    response.json({});
  };
}

app.post("/items/:slug/buy", take(""));
app.post("/items/:slug/reserve", take("FOR UPDATE"));
app.post("/views", async function count(request, response) {
  await redis.set("views", Number(await redis.get("views")) + 1);
  response.json({});
});

(async () => {
  await pool.query("CREATE TABLE stock (id int AUTO_INCREMENT PRIMARY KEY, slug varchar(9) UNIQUE, n int)");
  await pool.query("INSERT INTO stock (slug, n) VALUES ('tea', 5), ('jam', 5)");
  for (const path of ["/items/jam/reserve", "/items/tea/buy", "/views"]) await request(app).post(path).expect(200);
  const [rows] = await pool.query("SELECT n FROM stock");
  process.exit(rows.every((row) => row.n === 4) && (await redis.get("views")) === "1" ? 0 : 1);
})();
