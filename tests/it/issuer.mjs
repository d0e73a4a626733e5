// An issuer of OpenID Connect for the tests: oidc-provider, with new keys at each start.
// Arguments: the directory of its packages, the port, and the files of its certificate and key.
// Two further paths stand in for a CI service and for a person with a browser.
import { createPrivateKey, generateKeyPairSync, randomUUID, sign } from "node:crypto";
import { readFileSync } from "node:fs";
import { createServer } from "node:https";

const [packages, port, cert, key] = process.argv.slice(2);
const { default: Provider } = await import(`${packages}/node_modules/oidc-provider/lib/index.js`);
const issuer = `https://127.0.0.1:${port}`;
// The detour through PEM avoids a deadlock of Node.js 20: the export of a generated key holds a lock that the
// garbage collector needs for the job that has generated it.
function generate(type, options) {
  const privateKeyEncoding = { type: "pkcs8", format: "pem" };
  return createPrivateKey(generateKeyPairSync(type, { ...options, privateKeyEncoding }).privateKey);
}
const signers = {
  RS256: generate("rsa", { modulusLength: 2048 }),
  ES256: generate("ec", { namedCurve: "P-256" }),
};
const keys = Object.entries(signers).map(([alg, signer]) => ({
  ...signer.export({ format: "jwk" }),
  alg,
  kid: randomUUID(),
}));
const provider = new Provider(issuer, {
  jwks: { keys },
  clients: [
    {
      client_id: "wsw",
      token_endpoint_auth_method: "none",
      grant_types: ["urn:ietf:params:oauth:grant-type:device_code"],
      response_types: [],
      redirect_uris: [],
    },
  ],
  claims: { email: ["email", "email_verified"], profile: ["groups"] },
  conformIdTokenClaims: false,
  features: { deviceFlow: { enabled: true } },
  findAccount: (_, sub) => ({
    accountId: sub,
    claims: () => ({ sub, email: `${sub}@example.com`, email_verified: true, groups: ["staff"] }),
  }),
});

const paths = {
  "/job"({ alg, claims }) {
    const encode = (value) => Buffer.from(JSON.stringify(value)).toString("base64url");
    const { kid } = keys.find((it) => it.alg === alg) ?? {};
    const exp = Math.floor(Date.now() / 1000) + 300;
    const text = `${encode({ alg, kid })}.${encode({ iss: issuer, sub: "job", exp, ...JSON.parse(claims) })}`;
    const signer = { key: signers[alg], dsaEncoding: "ieee-p1363" };
    return `${text}.${signer.key ? sign("sha256", Buffer.from(text), signer).toString("base64url") : ""}`;
  },
  async "/confirm"({ code, accountId }) {
    const device = await provider.DeviceCode.findByUserCode(code.replace("-", ""));
    const grant = new provider.Grant({ accountId, clientId: device.clientId });
    const { scope } = device.params;
    grant.addOIDCScope(scope);
    await Object.assign(device, { accountId, scope, grantId: await grant.save() }).save();
    return "confirmed";
  },
};
const serve = provider.callback();
createServer({ cert: readFileSync(cert), key: readFileSync(key) }, async (request, response) => {
  const { pathname, searchParams } = new URL(request.url, issuer);
  const own = paths[pathname];
  return own ? response.end(await own(Object.fromEntries(searchParams))) : serve(request, response);
}).listen(port, "127.0.0.1", () => console.log("listening"));
