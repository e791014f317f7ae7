// Single sign-on: the authorization code flow with PKCE (RFC 7636).
//
// The page draws a state, a nonce and a verifier, keeps them in its tab, and goes to the provider. When the person
// comes back with the same state, the gateway exchanges the code for a session of each role that trusts the person.
// Without the check of the state, a link could sign its reader in as somebody else.
import { html, nothing } from './view.js';
import { ask, session, useSession } from './requests.js';
import { attempt, state } from './state.js';

/**
 * @typedef {{ issuer: string, redirect_uri: string, state: string, nonce: string, verifier: string,
 *   asks_for_login: boolean }} Attempt
 */
/** @typedef {{ role: string, person: string, session: string }} Offer */

const ROUTE = '/v1/session/provider';

/** The name under which the tab keeps the attempt, and the page that the person wanted to see. */
const PENDING = 'sign-on';

/** @type {{ problem?: string, isBusy: boolean }} */
const progress = { isBusy: false };

/** @type {string[]} */
let issuers = [];

/** @type {Offer[]} The roles to choose from. They are never stored. */
let offers = [];

/** @type {string | undefined} The provider at which the person has signed in, but without getting a role. */
let refusedIssuer;

/** Whether the operator allows signing in without TLS. */
export let allowsPlainHttp = false;

/** Fetches the providers. If that fails, the page still offers the other ways to sign in. */
export async function load() {
  const ways = await ask('GET', ROUTE).catch(() => ({ issuers: [] }));
  issuers = ways.issuers;
  allowsPlainHttp = ways.plain_http === true;
}

/** Continues to sign in, if a provider has sent the person back to this page. */
export async function resume() {
  const response = new URLSearchParams(location.search);
  if (!response.has('code') && !response.has('error')) return;

  /** @type {{ sent: Attempt, hash: string } | null} */
  const pending = JSON.parse(sessionStorage.getItem(PENDING) ?? 'null');
  sessionStorage.removeItem(PENDING);
  history.replaceState(null, '', location.pathname + (pending?.hash ?? ''));
  // A link from somebody else must not end a session.
  if (session()) return;

  await attempt(progress, async () => {
    const code = codeIn(response, pending?.sent);
    refusedIssuer = pending?.sent.issuer;
    offers = (await ask('POST', ROUTE, { ...pending?.sent, code })).roles;
    refusedIssuer = undefined;
    if (offers.length === 1) accept(offers[0]);
  });
}

/** Forgets the roles and the message of the last attempt. */
export function reset() {
  offers = [];
  refusedIssuer = undefined;
  progress.problem = undefined;
}

/** Returns the choice of a role, or `undefined` if there is nothing to choose. */
export function choice() {
  if (offers.length === 0) return undefined;
  /** @param {Offer} offer */
  const choose = offer => {
    accept(offer);
    state.begin();
  };
  const cancel = () => {
    reset();
    state.draw();
  };
  return html`<main id="main" class="login">
    <h1>Choose a role</h1>
    <p>You are <strong>${offers[0].person}</strong>. The role decides what you can do.</p>
    <p class="choices">${offers.map(it => html`<button @click=${() => choose(it)}>${it.role}</button>`)}</p>
    <p><button class="link" @click=${cancel}>Cancel</button></p>
  </main>`;
}

/** Returns a button for each provider, and why the last attempt has failed. */
export function view() {
  /** @param {string} issuer */
  const button = issuer => html`<button class="main" ?disabled=${progress.isBusy}
    @click=${() => attempt(progress, () => begin(issuer, false))}>Sign in with ${shortName(issuer)}</button>`;
  // The provider remembers the person, so its usual button would sign the same person in again.
  /** @param {string} issuer */
  const otherLogin = issuer => html`<p><button class="link" ?disabled=${progress.isBusy}
    @click=${() => attempt(progress, () => begin(issuer, true))}>Use another login</button></p>`;
  // Without encryption, everybody on the way could take the session.
  const isOffered = isSecureContext && issuers.length > 0;
  return html`${progress.problem ? html`<p class="risk" role="alert">${progress.problem}</p>` : nothing}
    ${isOffered && refusedIssuer ? otherLogin(refusedIssuer) : nothing}
    ${isOffered ? html`<p class="choices">${issuers.map(button)}</p>` : nothing}`;
}

/**
 * @param {string} issuer
 * @param {boolean} asksForLogin Whether the provider must show its form, even if the person is still signed in there.
 */
async function begin(issuer, asksForLogin) {
  /** @type {Attempt} */
  const sent = {
    issuer,
    redirect_uri: `${location.origin}/ui/`,
    state: draw(),
    nonce: draw(),
    verifier: draw(),
    asks_for_login: asksForLogin,
  };
  const { url } = await ask('POST', ROUTE, sent);
  sessionStorage.setItem(PENDING, JSON.stringify({ sent, hash: location.hash }));
  location.assign(url);
}

/**
 * Returns the code in a provider's response. Throws if that is an error, or does not belong to the attempt.
 * @param {URLSearchParams} response
 * @param {Attempt} [sent]
 */
function codeIn(response, sent) {
  // This comes before the error, so that a link cannot put its own text on the page.
  if (!sent || response.get('state') !== sent.state) {
    throw new Error('This response does not belong to a sign-in that began in this tab. Sign in again.');
  }
  // RFC 9207: the code of one provider must not be sent to another.
  const issuer = response.get('iss');
  if (issuer !== null && trimmed(issuer) !== trimmed(sent.issuer)) {
    throw new Error(`This response is not from ${shortName(sent.issuer)}. Sign in again.`);
  }
  if (response.has('error')) {
    const why = [response.get('error'), response.get('error_description')].filter(Boolean).join(': ');
    throw new Error(`The provider did not sign you in (${why}).`);
  }
  return response.get('code');
}

/** @param {Offer} offer */
function accept(offer) {
  useSession(offer.session);
  reset();
}

/** Returns 256 random bits as 64 characters. A verifier has 43 to 128. */
const draw = () => [...crypto.getRandomValues(new Uint8Array(32))].map(it => it.toString(16).padStart(2, '0')).join('');

/** @param {string} url */
const trimmed = url => url.replace(/\/+$/, '');

/** @param {string} issuer */
const shortName = issuer => trimmed(issuer).replace(/^https?:\/\//, '');
