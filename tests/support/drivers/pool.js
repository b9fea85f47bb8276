// The pools of node-postgres and mysql2. See pool.py for the arguments, input and output.
const fs = require("fs");
const [driver, text] = process.argv.slice(2);
const settings = { ...eval(`(${text})`), password: process.env.PASSWORD };
const mysql = driver === "mysql2";
const pool = mysql ? require("mysql2/promise").createPool(settings) : new (require("pg").Pool)(settings);
const taken = {};
pool.on("error", () => {}).on("connect", (client) => client.on("error", () => {}));

function release(name, error) {
  taken[name]?.release(error);
  delete taken[name];
  return error ? `error ${JSON.stringify(error.message)}` : "released";
}

async function run(name, sql) {
  taken[name] ??= await (mysql ? pool.getConnection() : pool.connect());
  if (sql === "release") return release(name);
  const result = await taken[name].query(sql);
  return Object.values((result.rows ?? result[0])[0])[0];
}

require("readline").createInterface(process.stdin).on("line", async (line) => {
  const [, name, sql] = line.match(/(\S+) (.*)/);
  console.log(`${name} ${await run(name, sql).catch((error) => release(name, error))}`);
});
