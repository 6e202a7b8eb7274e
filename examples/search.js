// Search by words, tags, numbers and vectors. A search finds every write that was acknowledged before it, so there is
// nothing to wait for between the two.

const assert = require("node:assert/strict");
const { Redis } = require("ioredis");

const redis = new Redis(process.env.REDIS_URL ?? "redis://127.0.0.1:7001");
const INDEX = "example:teas";
const SCHEMA = "about TEXT kind TAG price NUMERIC taste VECTOR HNSW 6 TYPE FLOAT32 DIM 3 DISTANCE_METRIC COSINE";

/**
 * A real program gets its vectors from a model. These are how sweet, smoky and grassy a tea is.
 * @param {number[]} numbers
 */
const vector = (...numbers) => Buffer.from(new Float32Array(numbers).buffer);

const TEAS = {
  sencha: { about: "Steamed leaves from Japan", kind: "green", price: 9, taste: vector(0.2, 0, 0.9) },
  hojicha: { about: "Roasted stems from Japan", kind: "green", price: 7, taste: vector(0.5, 0.6, 0.1) },
  lapsang: { about: "Leaves smoked over pine", kind: "black", price: 12, taste: vector(0.1, 1, 0) },
  assam: { about: "Malty leaves for breakfast", kind: "black", price: 5, taste: vector(0.7, 0.2, 0) },
};

/**
 * The names of the teas that a query finds.
 * @param {string} query
 * @param {(string | Buffer)[]} options
 */
async function find(query, ...options) {
  const reply = await redis.call("FT.SEARCH", INDEX, query, "NOCONTENT", "DIALECT", "2", ...options);
  const [, ...keys] = /** @type {[number, ...string[]]} */ (reply);
  const names = keys.map((key) => key.slice(INDEX.length + 1));
  console.log(`${query}: ${names.join(", ")}`);
  return names;
}

async function main() {
  await redis.call("FT.CREATE", INDEX, "PREFIX", 1, `${INDEX}:`, "SCHEMA", ...SCHEMA.split(" "));
  try {
    await Promise.all(Object.entries(TEAS).map(([name, tea]) => redis.hset(`${INDEX}:${name}`, tea)));
    assert.deepEqual(await find("roasting japan"), ["hojicha"]);
    assert.deepEqual(await find("@kind:{black} @price:[0 10]"), ["assam"]);
    const smoky = ["PARAMS", "2", "wish", vector(0, 1, 0)];
    assert.deepEqual(await find("*=>[KNN 2 @taste $wish]", ...smoky), ["lapsang", "hojicha"]);
    assert.deepEqual(await find("@kind:{green}=>[KNN 1 @taste $wish]", ...smoky), ["hojicha"]);
  } finally {
    // DD also deletes the keys.
    await redis.call("FT.DROPINDEX", INDEX, "DD");
  }
}

main().finally(() => redis.disconnect());
