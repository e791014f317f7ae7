// The folder that is shown: its entries, and what the parts of the page need to know about it.
import { path, s3, text } from './requests.js';
import { attempt } from './state.js';
import { decode } from './text.js';

/** Entries in a page of the list. */
const PAGE = 100;

export const folder = {
  bucket: '',
  /** The beginning of all its keys, such as `iceland/`. Empty for the whole bucket. */
  prefix: '',
  /** What the reader has typed to find a name. */
  find: '',
  hasDeleted: false,
  keepsVersions: false,
  folders: [],
  objects: [],
  /** The parameters for further entries, if there are any. */
  next: undefined,
  /** The chosen object, as `details.js` describes it. */
  chosen: undefined,
  /** What was just done: a text, and a function that undoes it. */
  notice: undefined,
};

/** Returns the address of a folder or object in the console. */
export const address = key => `#/buckets/${[folder.bucket, ...key.split('/')].map(encodeURIComponent).join('/')}`;

/** Returns the last part of a key. */
export const nameOf = key => key.slice(folder.prefix.length);

/** Loads the first entries, or those after the present ones. */
export async function list(after) {
  const { bucket, hasDeleted } = folder;
  const prefix = folder.prefix + folder.find;
  const parameters = { prefix, delimiter: '/', 'encoding-type': 'url', 'max-keys': PAGE, ...after };
  const { responseXML } = await s3('GET', path(bucket), {
    parameters: hasDeleted ? { versions: '', ...parameters } : { 'list-type': 2, ...parameters },
  });
  // The reader may have typed on.
  if (bucket !== folder.bucket || prefix !== folder.prefix + folder.find) return;

  const page = responseXML.documentElement;
  const folders = [...page.querySelectorAll('CommonPrefixes')].map(entry => decode(text(entry, 'Prefix')));
  const objects = versions(page).filter(version => !hasDeleted || version.isNewest);
  folder.folders = after ? [...folder.folders, ...folders] : folders;
  folder.objects = after ? [...folder.objects, ...objects] : objects;
  folder.next = text(page, 'IsTruncated') === 'true' ? next(page) : undefined;
}

/** Returns the objects, or all versions of them, in a list of S3. */
export const versions = page => [...page.querySelectorAll('Contents, Version, DeleteMarker')].map(entry => ({
  key: decode(text(entry, 'Key')),
  id: text(entry, 'VersionId'),
  size: Number(text(entry, 'Size')),
  changed: text(entry, 'LastModified'),
  isNewest: text(entry, 'IsLatest') === 'true',
  isDeleted: entry.tagName === 'DeleteMarker',
}));

function next(page) {
  const token = text(page, 'NextContinuationToken');
  if (token) return { 'continuation-token': token };
  const version = text(page, 'NextVersionIdMarker') || undefined;
  return { 'key-marker': decode(text(page, 'NextKeyMarker')), 'version-id-marker': version };
}

/** Loads the list again, and shows why that has failed. */
export const reload = () => attempt(folder, () => list());
