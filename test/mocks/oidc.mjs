// An OpenID provider by the npm module oidc-provider, with its pages for development: any password is right.
// usage: oidc.mjs ISSUER MODULES conform|complete. It reads tls.pem and tls.key of the current folder.
import { randomUUID } from "node:crypto";
import { readFileSync } from "node:fs";
import { createServer } from "node:https";

const [issuer, modules, claims] = process.argv.slice(2);
const { default: Provider } = await import(`${modules}/oidc-provider/lib/index.js`);
const GROUPS = { ann: ["sre"], bob: ["store"], eve: ["sales"] };
GROUPS.max = ["sre", ...Array.from({ length: 160 }, () => randomUUID())]; // for a session of several cookies
// Its own pages load a font from the internet.
const plain = (ctx, body) => void (ctx.body = `<!DOCTYPE html><title>login</title>${body}`);
const submit = (form) => `<button type="submit" form="${form}">Continue</button>`;

const provider = new Provider(issuer, {
  clients: [
    {
      client_id: "weft",
      application_type: "native",
      token_endpoint_auth_method: "none",
      grant_types: ["authorization_code", "urn:ietf:params:oauth:grant-type:device_code"],
      redirect_uris: ["http://127.0.0.1/callback"],
    },
    { client_id: "www", client_secret: "secret of the client", redirect_uris: ["https://login.example.com/oauth2/callback"] },
  ],
  claims: { email: ["email", "email_verified"], groups: ["groups"] },
  conformIdTokenClaims: claims === "conform",
  features: {
    deviceFlow: {
      enabled: true,
      userCodeInputSource: (ctx, form) => plain(ctx, form + submit("op.deviceInputForm")),
      userCodeConfirmSource: (ctx, form) => plain(ctx, form + submit("op.deviceConfirmForm")),
      successSource: (ctx) => plain(ctx, "<p>Signed in</p>"),
    },
  },
  findAccount: (_, id) => ({
    accountId: id,
    claims: () => ({ sub: id, email: `${id}@example.com`, email_verified: true, groups: GROUPS[id] }),
  }),
});
provider.use(async (ctx, next) => {
  await next();
  if (typeof ctx.body === "string") ctx.body = ctx.body.replace(/@import url\(.*?\);/g, "");
});
createServer({ cert: readFileSync("tls.pem"), key: readFileSync("tls.key") }, provider.callback()).listen(
  new URL(issuer).port || 443,
);
