/** Conversions between bytes, text and numbers. */

export const utf8 = (text) => new TextEncoder().encode(text);
export const toHex = (bytes) => Array.from(bytes, (byte) => byte.toString(16).padStart(2, "0")).join("");
export const fromHex = (hex) => Uint8Array.from(hex.match(/../g) ?? [], (pair) => parseInt(pair, 16));
export const concat = (...parts) => Uint8Array.from(parts.flatMap((part) => [...part]));
export const randomBytes = (count) => crypto.getRandomValues(new Uint8Array(count));

/** Returns a non-negative integer as `size` bytes, the lowest first. */
export function littleEndian(value, size) {
  return Uint8Array.from({ length: size }, (_, index) => Number((BigInt(value) >> BigInt(8 * index)) & 255n));
}

/** Splits values of `from` bits into values of `to` bits. Zero bits fill the last one. */
export function regroup(values, from, to) {
  const bits = Array.from(values, (value) => value.toString(2).padStart(from, "0")).join("");
  return (bits.match(new RegExp(`.{1,${to}}`, "g")) ?? []).map((group) => parseInt(group.padEnd(to, "0"), 2));
}

export async function sha256(bytes) {
  return new Uint8Array(await subtle().digest("SHA-256", bytes));
}

/** Returns WebCrypto. Throws a NotSupportedError if the page came neither by HTTPS nor from localhost. */
export function subtle() {
  if (!crypto.subtle) throw new DOMException("This page needs a secure connection", "NotSupportedError");
  return crypto.subtle;
}
