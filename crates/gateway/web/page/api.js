// Typed calls of the admin API and of S3. `cargo xtask lint` derives the namespace `Admin` from docs/openapi.json.
import { admin, path, query, s3 } from './requests.js';
import { state } from './state.js';
import { parseXml } from './xml.js';

/** @typedef {Record<string, string | number | boolean | null | undefined>} Parameters */
/** @typedef {Error & { status?: number, leader?: string, isCancelled?: boolean }} Failure */

/**
 * @typedef {object} Options
 * @property {Parameters} [parameters]
 * @property {Record<string, string>} [headers]
 * @property {string | Blob} [body]
 * @property {AbortSignal | null} [signal] By default, a read ends with its page. With `null`, it outlives the page.
 * @property {(bytes: number) => void} [progress]
 */

/**
 * Reads from the admin API.
 * @template {keyof Admin.Get} Route
 * @param {Route} route
 * @param {Parameters} [parameters]
 * @param {AbortSignal | null} [signal]
 * @returns {Promise<Admin.Get[Route]>}
 */
export const get = (route, parameters, signal) =>
  admin('GET', parameters ? `${route}?${query(parameters)}` : route, undefined, signal);

/**
 * Sends a request to S3. An empty key stands for the bucket.
 * @type {(method: string, bucket: string, key: string, options?: Options) => Promise<XMLHttpRequest>}
 */
export const send = async (method, bucket, key, options) => s3(method, path(bucket, key), options);

/**
 * Returns the document of a setting such as `cors` or `tagging`, or `undefined` if it is not set.
 * @type {(bucket: string, key: string, name: string) => Promise<Element | undefined>}
 */
export async function readSetting(bucket, key, name) {
  const response = await ifFound(send('GET', bucket, key, { parameters: { [name]: '' } }));
  return response && parseXml(response.responseText);
}

/**
 * Stores a setting. Without a body, removes it.
 * @type {(bucket: string, key: string, name: string, body?: string) => Promise<XMLHttpRequest>}
 */
export const writeSetting = (bucket, key, name, body) =>
  send(body ? 'PUT' : 'DELETE', bucket, key, { parameters: { [name]: '' }, body });

/**
 * Asks the server to work out a plan, or to apply one. A plan about users has an empty bucket.
 * @type {(bucket: string, name: string, request: object, signal?: AbortSignal | null) => Promise<any>}
 */
export async function plan(bucket, name, request, signal) {
  const parameters = { 'kvfs-plan': '', name };
  const response = await send('PUT', bucket, '', { parameters, body: JSON.stringify(request), signal });
  return JSON.parse(response.responseText);
}

/** @type {(bucket: string, change: Admin.HistoryChange) => Promise<Admin.HistoryReport>} */
export const changeHistory = (bucket, change) => admin('POST', `bucket/history?${query({ bucket })}`, change);

/**
 * Returns the result of a request, or `undefined` for the status 404.
 * @template T
 * @param {Promise<T>} request
 */
export const ifFound = request =>
  request.catch(error => {
    if (failure(error).status !== 404) throw error;
    return undefined;
  });

/** @param {unknown} error Something that a request has thrown. */
export const failure = error => /** @type {Failure} */ (error);

/** @returns {Admin.ClusterStatus | undefined} The last status, if the caller may read it. */
export const clusterStatus = () => state.status;
