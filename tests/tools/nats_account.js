// Writes what `nsc` would for a hosted NATS account with limits: `accounts.conf` for the server, and `user.creds`.
// The account allows one consumer, and demands a size for each stream. `stranger.creds` is of a user whom nobody knows.
import { generateKeyPairSync, sign } from "node:crypto";
import { writeFileSync } from "node:fs";

const [OPERATOR, ACCOUNT, SEED, USER] = [14 << 3, 0, 18 << 3, 20 << 3];

// Base32 of the bytes and their CRC-16.
function encoded(bytes) {
  let crc = 0;
  for (const byte of bytes) {
    crc ^= byte << 8;
    for (let bit = 0; bit < 8; bit++) crc = ((crc << 1) ^ (crc & 0x8000 ? 0x1021 : 0)) & 0xffff;
  }
  const bits = [...bytes, crc & 0xff, crc >> 8].map((byte) => byte.toString(2).padStart(8, "0")).join("");
  return bits.replace(/.{1,5}/g, (five) => "ABCDEFGHIJKLMNOPQRSTUVWXYZ234567"[Number.parseInt(five.padEnd(5, "0"), 2)]);
}

function newKey(kind) {
  const { privateKey } = generateKeyPairSync("ed25519");
  const { x, d } = privateKey.export({ format: "jwk" });
  return {
    privateKey,
    id: encoded([kind, ...Buffer.from(x, "base64url")]),
    seed: encoded([SEED | (kind >> 5), (kind & 31) << 3, ...Buffer.from(d, "base64url")]),
  };
}

function jwt(issuer, subject, nats) {
  const claims = { iat: 1, iss: issuer.id, sub: subject.id, nats: { ...nats, version: 2 } };
  const parts = [{ typ: "JWT", alg: "ed25519-nkey" }, claims];
  const signed = parts.map((part) => Buffer.from(JSON.stringify(part)).toString("base64url")).join(".");
  return `${signed}.${sign(null, Buffer.from(signed), issuer.privateKey).toString("base64url")}`;
}

const [operator, system, account] = [OPERATOR, ACCOUNT, ACCOUNT].map(newKey);
const unlimited = { subs: -1, data: -1, payload: -1 };
const connections = { ...unlimited, conn: -1, imports: -1, exports: -1, wildcards: true };
const limits = { ...connections, disk_storage: 1 << 24, streams: 1, consumer: 1, max_bytes_required: true };
writeFileSync(
  "accounts.conf",
  `operator: "${jwt(operator, operator, { type: "operator" })}"
system_account: ${system.id}
resolver: MEMORY
resolver_preload: {
  ${system.id}: "${jwt(operator, system, { type: "account", limits: connections })}"
  ${account.id}: "${jwt(operator, account, { type: "account", limits })}"
}
`,
);

for (const [name, issuer] of Object.entries({ user: account, stranger: newKey(ACCOUNT) })) {
  const user = newKey(USER);
  writeFileSync(
    `${name}.creds`,
    `-----BEGIN NATS USER JWT-----
${jwt(issuer, user, { type: "user", ...unlimited })}
------END NATS USER JWT------

-----BEGIN USER NKEY SEED-----
${user.seed}
------END USER NKEY SEED------
`,
  );
}
