// Runs the oidc-provider package with its development login, which accepts any password.
// Arguments: the console's redirect URL and secret. It reads tls.crt and tls.key, and prints its port.
import { readFileSync } from "node:fs";
import { createServer } from "node:https";
import { createRequire } from "node:module";

const { default: Provider } = await import(createRequire(import.meta.url).resolve("oidc-provider"));
const [redirect, secret] = process.argv.slice(2);
const GROUPS = { admin: ["staff", "key-admins"], contractor: ["key-admins", "contractors"], clerk: ["staff"] };

const server = createServer({ cert: readFileSync("tls.crt"), key: readFileSync("tls.key") });
await new Promise((listening) => server.listen(0, "127.0.0.1", listening));
const provider = new Provider(`https://127.0.0.1:${server.address().port}`, {
  clients: [
    { client_id: "casemate", client_secret: secret, redirect_uris: [redirect] },
    { client_id: "without-groups", token_endpoint_auth_method: "none", redirect_uris: [redirect], scope: "openid email" },
    { client_id: "casemate-cli", token_endpoint_auth_method: "none", response_types: [], grant_types: ["urn:ietf:params:oauth:grant-type:device_code"] },
  ],
  // As at Dex, the ID token has a claim only if its scope was requested.
  claims: { email: ["email", "email_verified"], groups: ["groups"] },
  conformIdTokenClaims: false,
  features: { deviceFlow: { enabled: true } },
  findAccount: (_, name) => ({
    accountId: name,
    claims: () => ({ sub: name, email: `${name}@example.com`, email_verified: true, groups: GROUPS[name] }),
  }),
});
// Its pages would load a font from the internet.
provider.use(async (context, next) => {
  await next();
  if (typeof context.body === "string") context.body = context.body.replace(/@import url\([^)]*\);/g, "");
});
server.on("request", provider.callback());
console.log(`port ${server.address().port}`);
