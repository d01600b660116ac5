// A provider of OpenID Connect on loopback. Any password signs in; "ada" is in the group "ops".
// The ID token has only the subject, except for "changed": that one has a verified address, and the user information another.
// The people in SHAPES have the claims that those providers document. The user information fails while there is a file "down".
import { existsSync } from "node:fs";
import Provider from "oidc-provider";

const [port, callback] = process.argv.slice(2);

const verified = (email) => ({ email, email_verified: true });
// For each person, the ID token and the user information.
const SHAPES = {
  keycloak: [{ ...verified("k@example.com"), realm_access: { roles: ["offline_access", "desk"] } }, {}],
  entra: [{ email: "e@example.com", xms_edov: true, roles: ["Desk"] }, { email: "e@example.com" }],
  overage: [{ email: "o@example.com", xms_edov: true, roles: ["Guest"], hasgroups: true }, {}],
  okta: [{ email: "t@example.com" }, { ...verified("t@example.com"), groups: ["desk"] }],
  google: [{ ...verified("Boss@Example.com"), hd: "example.com" }, verified("Boss@Example.com")],
  emptied: [{ ...verified("m@example.com"), groups: ["desk"] }, { groups: [] }],
};

function claimsOf(name, use) {
  if (name in SHAPES) return SHAPES[name][use === "id_token" ? 0 : 1];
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
  claims: { email: ["email", "email_verified", "xms_edov"], profile: ["groups", "hasgroups", "roles", "realm_access", "hd"] },
  conformIdTokenClaims: false,
  findAccount: (_, name) => ({ accountId: name, claims: (use) => ({ sub: name, ...claimsOf(name, use) }) }),
});

provider.use(async (context, next) => {
  if (context.path === "/me" && existsSync("down")) context.status = 401;
  else await next();
});

provider.listen(Number(port), "127.0.0.1", () => console.log("ready"));
