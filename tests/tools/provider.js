// A provider of OpenID Connect on loopback. Any password signs in; "ada" is in the group "ops".
import Provider from "oidc-provider";

const [port, callback] = process.argv.slice(2);

const provider = new Provider(`http://127.0.0.1:${port}`, {
  clients: [{ client_id: "waybill", client_secret: "a secret+/", redirect_uris: [callback] }],
  pkce: { required: () => true },
  claims: { email: ["email", "email_verified"], profile: ["groups"] },
  findAccount: (_, name) => ({
    accountId: name,
    claims: () => ({
      sub: name,
      email: name === "unverified" ? "ada@example.com" : `${name}@example.com`,
      email_verified: name !== "unverified",
      groups: name === "ada" ? ["staff", "ops"] : ["staff"],
    }),
  }),
});

provider.listen(Number(port), "127.0.0.1", () => console.log("ready"));
