/** Addresses: a network's prefix and a public key in bech32m (BIP 350). The checksum only detects typing errors. */

import { regroup } from "./bytes.js";

const CHARSET = "qpzry9x8gf2tvdw0s3jn54khce6mua7l";
const GENERATOR = [0x3b6a57b2, 0x26508e6d, 0x1ea119fa, 0x3d4233dd, 0x2a1462b3];
const BECH32M = 0x2bc830a3;
const KEY_BYTES = 32;
const KEY_SYMBOLS = 52;
const CHECKSUM_SYMBOLS = 6;

/** Returns the address of a public key. `hrp` is the network's address prefix. */
export function encodeAddress(hrp, publicKey) {
  const symbols = regroup(publicKey, 8, 5);
  const codes = Array.from(hrp, (character) => character.charCodeAt(0));
  const prefix = [...codes.map((code) => code >> 5), 0, ...codes.map((code) => code & 31)];
  const checksum = polymod([...prefix, ...symbols, ...Array(CHECKSUM_SYMBOLS).fill(0)]) ^ BECH32M;
  const text = [...symbols, ...regroup([checksum], 5 * CHECKSUM_SYMBOLS, 5)].map((symbol) => CHARSET[symbol]);
  return `${hrp}1${text.join("")}`;
}

/** Returns the public key in an address. Throws a TypeError if it is mistyped, or belongs to another network. */
export function decodeAddress(hrp, address) {
  const start = `${hrp}1`;
  if (typeof address !== "string" || !address.toLowerCase().startsWith(start)) {
    throw new TypeError(`this is not an address of this network, which would begin with "${start}"`);
  }
  const symbols = Array.from(address.toLowerCase().slice(start.length, start.length + KEY_SYMBOLS), (each) =>
    CHARSET.indexOf(each),
  );
  const publicKey = Uint8Array.from(
    regroup(
      symbols.filter((symbol) => symbol >= 0),
      5,
      8,
    ).slice(0, KEY_BYTES),
  );
  // Encoding again checks the characters, the padding and the checksum at once.
  const expected = encodeAddress(hrp, publicKey);
  if (publicKey.length !== KEY_BYTES || ![expected, expected.toUpperCase()].includes(address)) {
    throw new TypeError("the address is mistyped or incomplete");
  }
  return publicKey;
}

function polymod(values) {
  let checksum = 1;
  for (const value of values) {
    const top = checksum >> 25;
    checksum = GENERATOR.reduce(
      (sum, each, bit) => ((top >> bit) & 1 ? sum ^ each : sum),
      ((checksum & 0x1ffffff) << 5) ^ value,
    );
  }
  return checksum;
}
