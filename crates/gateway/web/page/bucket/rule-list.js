// A setting that is a list of rules, which S3 can only replace as a whole: CORS, event notifications, or replication.
import { readSetting, writeSetting } from '../api.js';
import { parseXml, sourceOf, tag } from '../xml.js';

const ROOTS = {
  cors: 'CORSConfiguration',
  notification: 'NotificationConfiguration',
  replication: 'ReplicationConfiguration',
};

/** @type {(bucket: string, name: keyof typeof ROOTS) => Promise<Element[]>} */
export const readRules = async (bucket, name) => [...((await readSetting(bucket, '', name))?.children ?? [])];

/** @param {Element} rule Returns its elements without their order, which the server does not keep. */
const contentOf = rule => [...rule.children].map(sourceOf).sort().join('');

/**
 * Adds one rule, or removes some. It reads the others again, so those that somebody has added meanwhile stay.
 * @type {(bucket: string, name: keyof typeof ROOTS, change: { add?: string, remove?: Element | Element[] }) => Promise<XMLHttpRequest>}
 */
export async function changeRules(bucket, name, { add, remove = [] }) {
  const present = await readRules(bucket, name);
  const removed = [remove].flat();
  const rules = present.filter(it => !removed.some(rule => rule.isEqualNode(it))).map(sourceOf);
  if (removed.length && rules.length === present.length)
    throw new Error('Somebody has changed or removed this rule. Nothing was saved.');
  if (add && present.some(it => contentOf(it) === contentOf(parseXml(add))))
    throw new Error('The bucket already has this rule.');
  if (add) rules.push(add);
  // S3 refuses an empty list for CORS and replication, and has no DELETE for notifications.
  const isEmpty = rules.length === present.filter(it => it.localName === 'Role').length;
  return writeSetting(bucket, '', name, !isEmpty || name === 'notification' ? tag(ROOTS[name], rules) : undefined);
}
