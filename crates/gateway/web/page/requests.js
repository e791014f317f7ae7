// Requests to the gateway. It replaces the session by what the admin API and S3 check. The session is kept in this tab
// only, and in no cookie.
import { sentence } from './text.js';

const TOKEN = 'session';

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

export const session = () => sessionStorage.getItem(TOKEN);
export const useSession = token => sessionStorage.setItem(TOKEN, token);
export const signOut = () => sessionStorage.removeItem(TOKEN);

/** Returns who has signed in: `admin`, `key.` and the id of an access key, or `role.` and temporary credentials. */
export const subject = () => /^kvfs-session\.(.+)\.\d+\.\w+$/.exec(session() ?? '')?.[1];
export const isAdmin = () => subject() === 'admin';

/** Signs in with the admin token, or with an access key and its secret. */
export async function signIn(credentials) {
  const answer = await ask('POST', '/v1/session', credentials);
  sessionStorage.setItem(TOKEN, answer.session);
}

/** Sends a request to the admin API. */
export const admin = (method, path, body) => ask(method, `/v1/admin/${path}`, body);

/** Returns a URL that shows an object to everybody who has it, for this many seconds. */
export async function link(bucket, key, seconds, parameters) {
  const target = { path: path(bucket, key), query: query(parameters), seconds };
  const { url } = await ask('POST', '/v1/session/link', target);
  return location.origin + url;
}

export async function ask(method, url, body) {
  const headers = session() ? { authorization: `Bearer ${session()}` } : {};
  let answer;
  try {
    answer = await fetch(url, { method, headers, body: body && JSON.stringify(body) });
  } catch {
    throw new Failure(0, 'The gateway does not answer.');
  }
  const text = await answer.text();
  if (answer.ok) return JSON.parse(text);
  throw new Failure(answer.status, problem(text), answer.headers.get('x-coord-leader'));
}

/** Returns the message of an error of the gateway. */
function problem(text) {
  try {
    return sentence(JSON.parse(text).error);
  } catch {
    return text.slice(0, 200) || 'The gateway has refused the request.';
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

const query = (parameters = {}) => Object.entries(parameters)
  .filter(([, value]) => value !== undefined)
  .map(([name, value]) => `${name}=${encode(String(value))}`).join('&');

/**
 * Sends a request to S3, and returns its response with the parsed document. `progress` gets the number of bytes that
 * were sent, and `begun` gets the request, which can be aborted.
 */
export function s3(method, target, { parameters, headers = {}, body, progress, begun } = {}) {
  return new Promise((done, failed) => {
    const request = new XMLHttpRequest();
    request.open(method, `${target}?${query(parameters)}`);
    request.setRequestHeader('authorization', `Bearer ${session()}`);
    for (const [name, value] of Object.entries(headers)) request.setRequestHeader(name, value);
    if (progress) request.upload.onprogress = event => progress(event.loaded);
    request.onload = () => {
      if (request.status < 300) return done(request);
      const message = request.responseXML?.querySelector('Message')?.textContent;
      failed(new Failure(request.status, message ?? problem(request.responseText)));
    };
    request.onerror = () => failed(new Failure(0, 'The gateway does not answer.'));
    request.onabort = () => failed(Object.assign(new Failure(0, 'The upload was cancelled.'), { isCancelled: true }));
    begun?.(request);
    request.send(body);
  });
}

/** Returns the text of an element in a document of S3. */
export const text = (element, name) => element.querySelector(`:scope > ${name}`)?.textContent ?? '';
