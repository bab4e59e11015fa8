/**
 * The public half of an Ed25519 key. WebCrypto reveals it only in the export of the private key.
 *
 * Firefox up to 141 signs with an imported key, but cannot export it. There, WebCrypto's X25519 computes the same point
 * in another form. This module only converts that public value, and WebCrypto must then verify a signature with it.
 */

import { concat, fromHex, littleEndian, subtle, toHex, utf8 } from "./bytes.js";

const X25519_PKCS8_PREFIX = fromHex("302e020100300506032b656e04220420");
/** Public keys are imported as SPKI, because Firefox 130 cannot import raw ones. */
const ED25519_SPKI_PREFIX = fromHex("302a300506032b6570032100");
const X25519_BASE_POINT = concat(fromHex("302a300506032b656e032100"), littleEndian(9, 32));
const PRIME = 2n ** 255n - 19n;
const SIGN_BIT = 2n ** 255n;
const CURVE_D = ((PRIME - 121665n) * inverse(121666n)) % PRIME;
const ORDER_8_Y = 0x05fc536d880238b13933c6d305acdfd5f098eff289f4c345b027b2c28f95e826n;
/** The y coordinates of the eight points of order 1, 2, 4 and 8. */
const SMALL_ORDER_YS = [1n, PRIME - 1n, 0n, ORDER_8_Y, PRIME - ORDER_8_Y];
/** No transfer and no login begins like this, and its signature never leaves this module. */
const PROBE = utf8("pychain/public-key-probe");

/** Returns the 32 bytes of the public key. `key` is the imported private key, and `seed` has its bytes. */
export async function publicKeyOf(key, seed) {
  try {
    const { x } = await subtle().exportKey("jwk", key);
    return Uint8Array.from(atob(x.replaceAll("-", "+").replaceAll("_", "/")), (each) => each.charCodeAt(0));
  } catch {
    const found = await deriveWithX25519(key, seed).catch(() => null);
    if (found === null)
      throw new DOMException("This browser cannot compute an Ed25519 public key", "NotSupportedError");
    return found;
  }
}

async function deriveWithX25519(key, seed) {
  // Both curves take their secret scalar from these bytes, and clamp it alike (RFC 8032, 5.1.5; RFC 7748, 5).
  const scalar = new Uint8Array(await subtle().digest("SHA-512", seed)).slice(0, 32);
  const secret = await subtle().importKey("pkcs8", concat(X25519_PKCS8_PREFIX, scalar), "X25519", false, [
    "deriveBits",
  ]);
  const base = await subtle().importKey("spki", X25519_BASE_POINT, "X25519", true, []);
  const point = new Uint8Array(await subtle().deriveBits({ name: "X25519", public: base }, secret, 256));
  const u = BigInt(`0x${toHex(point.reverse())}`);
  // y = (u - 1) / (u + 1) (RFC 7748, 4.1). The sign of x is lost, so there are two candidates.
  const y = ((u + PRIME - 1n) * inverse(u + 1n)) % PRIME;
  const signature = await subtle().sign("Ed25519", key, PROBE);
  for (const candidate of [littleEndian(y, 32), littleEndian(y + SIGN_BIT, 32)]) {
    const verifier = await subtle().importKey("spki", concat(ED25519_SPKI_PREFIX, candidate), "Ed25519", true, [
      "verify",
    ]);
    if (await subtle().verify("Ed25519", verifier, signature, PROBE)) return candidate;
  }
  return null;
}

/**
 * Returns true if 32 bytes are the canonical encoding of a point of large order, as a node requires of a recipient.
 * Anyone, or no one, could spend the coins of any other key. WebCrypto has no such check.
 */
export function isSafeKey(publicKey) {
  const y = BigInt(`0x${toHex(publicKey.slice().reverse())}`) % SIGN_BIT;
  if (y >= PRIME || SMALL_ORDER_YS.includes(y)) return false;
  // The curve has a point with this y if x^2 = (y^2 - 1) / (d y^2 + 1) is a square (RFC 8032, 5.1.3).
  return power((y * y - 1n) * (CURVE_D * y * y + 1n), (PRIME - 1n) / 2n) === 1n;
}

/** Returns 1 / value modulo the prime, by Fermat's little theorem. */
function inverse(value) {
  return power(value, PRIME - 2n);
}

function power(base, exponent) {
  return [...exponent.toString(2)].reduce((result, bit) => (result * result * (bit === "1" ? base : 1n)) % PRIME, 1n);
}
