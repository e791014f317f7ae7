// The badges that say which folders and files can be used without a key, as the summary of their bucket reports it.
import { html, nothing } from '../view.js';

/**
 * Returns how much of a folder or file is public. The empty key stands for the bucket.
 * @type {(bucket: Admin.BucketBrief, key: string) => 'public' | 'partly public' | undefined}
 */
export function publicity({ is_public, public_folders: folders = [] }, key) {
  const isFolder = key === '' || key.endsWith('/');
  const around = folders.filter(it => key.startsWith(it.prefix));
  if (around.some(it => it.rights.read === 'all')) return 'public';
  if (!isFolder) return around.some(it => it.rights.read === 'some') ? 'partly public' : undefined;
  const hasPart = around.length > 0 || folders.some(it => it.prefix.startsWith(key));
  return hasPart || (is_public && key === '') ? 'partly public' : undefined;
}

/** @type {(bucket: Admin.BucketBrief, key?: string) => unknown} */
export function publicBadge(bucket, key = '') {
  const words = publicity(bucket, key);
  return words ? html`<span class="badge risk">${words}</span> ` : nothing;
}

/**
 * Returns the badge for a row of a list. If the whole folder around it is public, the heading says so instead.
 * @type {(bucket: Admin.BucketBrief, key: string) => unknown}
 */
export function publicMark(bucket, key) {
  const parent = key.slice(0, key.slice(0, -1).lastIndexOf('/') + 1);
  return publicity(bucket, parent) === 'public' ? nothing : publicBadge(bucket, key);
}
