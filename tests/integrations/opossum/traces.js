/**
 * The calls for the comparison: those of a dependency that breaks at some moment, or never.
 * `crates/client/tests/client/opossum.rs` makes the same ones.
 */

export const TRACES = 1000;
const CALLS = 500;

/** A call is made in the middle of a step, so never at the end of a bucket. */
export const STEP_MS = 50;

/**
 * @typedef {object} Call
 * @property {number} step
 * @property {boolean} fails
 */

/**
 * @param {number} seed from 1
 * @returns {Call[]}
 */
export function trace(seed) {
  const below = random(seed);
  const longestPause = 1 + below(3);
  // Of 1,000 calls.
  const failuresBefore = below(200);
  const failuresAfter = 800 + below(201);
  const breaksAt = below(10) === 0 ? CALLS : below(400);
  const calls = [];
  let step = 0;
  for (let call = 0; call < CALLS; call++) {
    step += 1 + below(longestPause);
    const failures = call < breaksAt ? failuresBefore : failuresAfter;
    calls.push({ step, fails: below(1000) < failures });
  }
  return calls;
}

/**
 * A generator that is the same in each language: xorshift32.
 *
 * @param {number} seed
 * @returns {(limit: number) => number} a number from 0 to `limit - 1`
 */
function random(seed) {
  let state = Math.imul(seed, 0x9e3779b1);
  return (limit) => {
    state ^= state << 13;
    state ^= state >>> 17;
    state ^= state << 5;
    return (state >>> 0) % limit;
  };
}
