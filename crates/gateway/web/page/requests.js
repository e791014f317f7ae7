// Requests to the gateway. It replaces the session by what the admin API and S3 check. The session is kept in the local
// storage, and in no cookie.
import { state } from './state.js';
import { sentence } from './text.js';
import { parseXml } from './xml.js';

const TOKEN = 'session';

const NOT_THE_STORE = 'The response does not come from the store. A proxy may have answered by itself.';

/** Why a request failed. `status` is 0 if there was no response. */
export class Failure extends Error {
  constructor(status, message, leader) {
    super(message);
    Object.assign(this, { status, leader });
  }
}

/** Exchanges a link of `kvfs ui` in the address for a session. */
export async function useLink() {
  const link = /^#link=(.+)$/.exec(location.hash)?.[1];
  if (!link) return;
  history.replaceState(null, '', location.pathname);
  // Everybody with an access key can make such a link. Who follows it must not believe that the buckets are their own.
  const key = /^kvfs-link\.key\.(.+)\.\d+\.\w+$/.exec(link)?.[1];
  const question = key ? `Sign in with the access key ${key}?` : 'Sign in as the person who made this link?';
  if (link.startsWith('kvfs-link.admin.') || confirm(question)) await signIn({ link });
}

export const session = () => localStorage.getItem(TOKEN);
export const useSession = token => localStorage.setItem(TOKEN, token);
export const signOut = () => localStorage.removeItem(TOKEN);

let revocation = Promise.resolve(true);

/** Revokes the session on all servers, even if the tab is closed meanwhile. Returns whether it has ended. */
export function revokeSession() {
  const request = { method: 'DELETE', headers: { authorization: `Bearer ${session()}` }, keepalive: true };
  revocation = fetch('/v1/session', request).then(response => response.ok || response.status === 401, () => false);
  return revocation;
}

/** Returns who has signed in: `admin`, `key.` and the id of an access key, or `role.` and temporary credentials. */
export const subject = () => /^kvfs-session\.(.+)\.\d+\.\w+$/.exec(session() ?? '')?.[1];
export const isAdmin = () => subject() === 'admin';

/** Signs in with the admin token, or with an access key and its secret. */
export async function signIn(credentials) {
  // Within one second, the gateway could issue the token that is being revoked.
  await revocation;
  const answer = await ask('POST', '/v1/session', credentials);
  localStorage.setItem(TOKEN, answer.session);
}

/** Sends a request to the admin API. */
export const admin = (method, path, body, signal) => ask(method, `/v1/admin/${path}`, body, signal);

/** Returns a URL that shows an object to everybody who has it, for this many seconds. */
export async function link(bucket, key, seconds, parameters) {
  const target = { path: path(bucket, key), query: query(parameters), seconds };
  const { url } = await ask('POST', '/v1/session/link', target);
  return location.origin + url;
}

const usualSignal = method => (method === 'GET' || method === 'HEAD' ? state.signal : null);
const cancelled = () => Object.assign(new Failure(0, 'The request was cancelled.'), { isCancelled: true });

export async function ask(method, url, body, signal = usualSignal(method)) {
  const headers = session() ? { authorization: `Bearer ${session()}` } : {};
  let answer;
  let text;
  try {
    answer = await fetch(url, { method, headers, body: body && JSON.stringify(body), signal });
    text = await answer.text();
  } catch {
    throw signal?.aborted ? cancelled() : new Failure(0, 'The server does not respond.');
  }
  if (answer.ok) return JSON.parse(text);
  const failure = new Failure(answer.status, problem(answer.status, text), answer.headers.get('x-coord-leader'));
  throw Object.assign(failure, { code: codeOf(text) });
}

/**
 * Returns the code by which the admin API names an error, if it has one.
 * @param {string} text
 * @returns {string | undefined}
 */
function codeOf(text) {
  try {
    return JSON.parse(text).code;
  } catch {
    // The error of a proxy is not JSON.
    return undefined;
  }
}

/** Returns the message of an error of the gateway, or of a proxy in front of it. */
function problem(status, text) {
  try {
    return sentence(JSON.parse(text).error);
  } catch {
    if (status === 413) return 'A proxy refuses requests of this size. For nginx, add the line `client_max_body_size 0;`';
    if (/<html/i.test(text)) return `A proxy has responded with ${status}. It must reach the store, and pass on all paths.`;
    return text.slice(0, 200) || 'The server refused the request.';
  }
}

/** Percent-encodes everything that has a meaning in an address or a header. */
export const encode = text => encodeURIComponent(text).replace(/[!'()*]/g, it => `%${it.charCodeAt(0).toString(16)}`);

/** Returns the path of an object. Browsers would remove parts such as `..`, so their slashes are encoded. */
export function path(bucket, key = '') {
  const parts = key.split('/');
  const isNormal = parts.every(part => part !== '.' && part !== '..');
  if (!isNormal && parts.length === 1) throw new Failure(0, `Browsers cannot open a file with the name “${key}”.`);
  return `/${encode(bucket)}${key && '/'}${isNormal ? parts.map(encode).join('/') : encode(key)}`;
}

export const query = (parameters = {}) => Object.entries(parameters)
  .filter(([, value]) => value !== undefined)
  .map(([name, value]) => `${name}=${encode(String(value))}`).join('&');

/**
 * Sends a request to S3, and returns its response with the parsed document. `progress` gets the number of bytes that
 * were sent.
 */
export function s3(method, target, options = {}) {
  const { parameters, headers = {}, body, progress, signal = usualSignal(method) } = options;
  return new Promise((done, failed) => {
    if (signal?.aborted) throw cancelled();
    const request = new XMLHttpRequest();
    request.open(method, `${target}?${query(parameters)}`);
    request.setRequestHeader('authorization', `Bearer ${session()}`);
    for (const [name, value] of Object.entries(headers)) request.setRequestHeader(name, value);
    if (progress) request.upload.onprogress = event => progress(event.loaded);
    request.onload = () => {
      // A long copy reports its error after the status 200.
      const isError = /^\s*(<\?xml[^>]*>)?\s*<(Error|ErrorResponse)\b.*<\/\2>\s*$/s.test(request.responseText);
      // A maintenance page answers every request with 200. The store responds to a write with XML, JSON or nothing.
      const isWrite = method !== 'GET' && method !== 'HEAD';
      const isPage = isWrite && request.responseText && !/xml|json/.test(request.getResponseHeader('content-type') ?? '');
      if (request.status < 300 && isPage) return failed(new Failure(502, NOT_THE_STORE));
      if (request.status < 300 && (method === 'GET' || !isError)) return done(request);
      const error = isError && parseXml(request.responseText).parentNode.querySelector('Error');
      const status = error && text(error, 'Code') === 'PreconditionFailed' ? 412 : request.status;
      failed(new Failure(status, error ? text(error, 'Message') : problem(status, request.responseText)));
    };
    request.onerror = () => failed(new Failure(0, 'The server does not respond.'));
    request.onabort = () => failed(cancelled());
    const abort = () => request.abort();
    signal?.addEventListener('abort', abort);
    request.onloadend = () => signal?.removeEventListener('abort', abort);
    request.send(body);
  });
}

/** Returns the ETag in the response to a copy. Throws without one, because only it proves that the copy exists. */
export function etagOfCopy(response) {
  const etag = /<CopyObjectResult/.test(response.responseText) && text(parseXml(response.responseText), 'ETag');
  if (!etag) throw new Failure(502, NOT_THE_STORE);
  return etag;
}

/** Returns the text of an element in a document of S3. */
export const text = (element, name) => element.querySelector(`:scope > ${name}`)?.textContent ?? '';
