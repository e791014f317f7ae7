// Sends a large file in parts. After an interruption, only the missing parts are sent, even if the page was closed
// meanwhile: the browser remembers the upload, and the store has its parts.
import { s3, text } from './requests.js';

/** The length of a part. Smaller files are sent in one request. */
export const PART = 64 * 2 ** 20;

/** The most parts of a file. */
const MOST_PARTS = 10_000;

/** How often a part is sent before the upload fails. */
const ATTEMPTS = 3;

/** Returns the name under which the browser remembers an upload. A changed file begins again. */
const nameOf = (target, file) => `upload ${target} ${file.size} ${file.lastModified}`;

/**
 * Sends `file` to `target`. `progress` gets the number of bytes that were sent.
 */
export async function sendParts(target, file, { headers, condition, progress, signal }) {
  const name = nameOf(target, file);
  const known = localStorage.getItem(name);
  const tags = known ? await tagsOf(target, known, signal) : undefined;
  const uploadId = tags ? known : await begin(target, { headers, signal });
  localStorage.setItem(name, uploadId);

  const length = Math.max(PART, Math.ceil(file.size / MOST_PARTS / PART) * PART);
  const parts = [];
  for (let at = 0; at < file.size; at += length) {
    const partNumber = parts.length + 1;
    const tag = tags?.get(partNumber) ?? await sendPart(target, file.slice(at, at + length), {
      parameters: { partNumber, uploadId }, progress: sent => progress(at + sent), signal,
    });
    parts.push(`<Part><PartNumber>${partNumber}</PartNumber><ETag>${tag}</ETag></Part>`);
    progress(Math.min(at + length, file.size));
  }

  const body = `<CompleteMultipartUpload>${parts.join('')}</CompleteMultipartUpload>`;
  await s3('POST', target, { parameters: { uploadId }, body, headers: condition, signal });
  localStorage.removeItem(name);
}

/** Removes the parts of an upload that will not be continued. */
export async function forget(target, file) {
  const uploadId = localStorage.getItem(nameOf(target, file));
  localStorage.removeItem(nameOf(target, file));
  if (uploadId) await s3('DELETE', target, { parameters: { uploadId } });
}

async function begin(target, options) {
  const { responseXML } = await s3('POST', target, { parameters: { uploads: '' }, ...options });
  return text(responseXML.documentElement, 'UploadId');
}

/** Returns the entity tags of the parts that the store has, by number. `undefined` if the upload has ended. */
async function tagsOf(target, uploadId, signal) {
  const tags = new Map();
  let after = 0;
  try {
    do {
      const parameters = { uploadId, 'part-number-marker': after };
      const list = (await s3('GET', target, { parameters, signal })).responseXML.documentElement;
      for (const part of list.querySelectorAll('Part')) tags.set(Number(text(part, 'PartNumber')), text(part, 'ETag'));
      after = text(list, 'IsTruncated') === 'true' ? text(list, 'NextPartNumberMarker') : 0;
    } while (after);
    return tags;
  } catch (error) {
    if (error.status === 404) return undefined;
    throw error;
  }
}

/** Sends a part, and returns its entity tag. */
async function sendPart(target, body, options) {
  for (let attempt = 1; ; attempt += 1) {
    try {
      return (await s3('PUT', target, { body, ...options })).getResponseHeader('etag');
    } catch (error) {
      const canHelp = (error.status === 0 || error.status >= 500) && !error.isCancelled;
      if (!canHelp || attempt === ATTEMPTS) throw error;
    }
  }
}
