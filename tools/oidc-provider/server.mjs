// Runs oidc-provider for the tests: node server.mjs ISSUER DIR. DIR has cert.pem and key.pem, and the file account with the
// name of the person at the browser. Each start creates a new signing key, and withdraws the previous one.
// A third argument is the origin of a web UI. Its client skep-ui has a secret, and ID tokens then lack the claims of UserInfo.
// They also lack them if DIR has a file named conform.
import { generateKeyPairSync, randomUUID } from 'node:crypto';
import { existsSync, readFileSync } from 'node:fs';
import { createServer } from 'node:https';
import Provider from 'oidc-provider';

const [issuer, dir, ui] = process.argv.slice(2);
const read = (name) => readFileSync(`${dir}/${name}`, 'utf8');
const callback = `http://127.0.0.1/callback/${new URL(issuer).hostname}`;
const groups = { alice: ['staff', 'shop'], bob: ['staff'] };
const { privateKey } = generateKeyPairSync('rsa', { modulusLength: 2048 });

const provider = new Provider(issuer, {
  jwks: { keys: [privateKey.export({ format: 'jwk' })] },
  cookies: { keys: [randomUUID()] },
  clients: [
    { client_id: 'skep', application_type: 'native', token_endpoint_auth_method: 'none', redirect_uris: [callback] },
    { client_id: 'confidential', client_secret: 'not+for/users', redirect_uris: [callback.replace('/callback', ':8250/callback')] },
    { client_id: 'runner', client_secret: 'test', grant_types: ['client_credentials'], response_types: [], redirect_uris: [] },
    ...ui ? [{ client_id: 'skep-ui', client_secret: 'ui-secret', redirect_uris: [ui + new URL(callback).pathname] }] : [],
  ],
  pkce: { required: () => true },
  claims: { email: ['email', 'email_verified'], profile: ['preferred_username'], groups: ['groups'] },
  conformIdTokenClaims: Boolean(ui) || existsSync(`${dir}/conform`),
  findAccount: (_, name) => ({
    accountId: name,
    claims: () => ({ sub: name, email: `${name}@example.com`, email_verified: true, groups: groups[name] }),
  }),
  // The client runner gets tokens like those of GitLab's jobs, for the audience that it names.
  extraTokenClaims: () => ({ project_id: '4711', project_path: 'example/shop', job_id: '302', user_login: 'alice', ref_protected: 'true' }),
  features: {
    devInteractions: { enabled: false },
    clientCredentials: { enabled: true },
    resourceIndicators: { getResourceServerInfo: (_, audience) => ({ scope: '', audience, accessTokenFormat: 'jwt' }) },
  },
});

// approve stands for the pages on which a person enters a password and consents.
async function approve(request, response) {
  const { params } = await provider.interactionDetails(request, response);
  const accountId = read('account').trim();
  const grant = new provider.Grant({ accountId, clientId: params.client_id });
  grant.addOIDCScope(params.scope);
  await provider.interactionFinished(request, response, { login: { accountId }, consent: { grantId: await grant.save() } });
}

const serve = provider.callback();
const { hostname, port } = new URL(issuer);
createServer({ cert: read('cert.pem'), key: read('key.pem') }, (request, response) => {
  const handler = request.url.startsWith('/interaction/') ? approve : serve;
  handler(request, response);
}).listen(port, hostname);
