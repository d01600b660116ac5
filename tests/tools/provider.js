// A provider of OpenID Connect on loopback. Any password signs in; "ada" is in the group "ops".
// The ID token has only the subject, except for "changed": that one has a verified address, and the user information another.
import Provider from "oidc-provider";

const [port, callback] = process.argv.slice(2);

function claimsOf(name, use) {
  if (name === "changed") {
    return use === "id_token"
      ? { email: "changed@example.com", email_verified: true }
      : { email: "ada@example.com", groups: ["ops"] };
  }
  if (use === "id_token") return {};
  return {
    email: name === "unverified" ? "ada@example.com" : `${name}@example.com`,
    email_verified: name !== "unverified",
    groups: name === "ada" ? ["staff", "ops"] : ["staff"],
  };
}

const provider = new Provider(`http://127.0.0.1:${port}`, {
  clients: [{ client_id: "waybill", client_secret: "a secret+/", redirect_uris: [callback] }],
  pkce: { required: () => true },
  claims: { email: ["email", "email_verified"], profile: ["groups"] },
  conformIdTokenClaims: false,
  findAccount: (_, name) => ({ accountId: name, claims: (use) => ({ sub: name, ...claimsOf(name, use) }) }),
});

provider.listen(Number(port), "127.0.0.1", () => console.log("ready"));
