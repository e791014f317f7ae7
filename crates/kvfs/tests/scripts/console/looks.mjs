// Opens the pages wide and narrow, as root and as a reader. axe-core must find nothing, and each must fit its window.
//
// The soak test has all pages, also dark, in an empty store and with a dead server.
import assert from 'node:assert/strict';
import { eventually, ROOT } from './store.mjs';

const PICTURE = `<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 320 160"><path fill="#1c3a56" d="M0 0h320v160H0z"/>
  <path fill="#4a7080" d="M0 130l90-60 60 40 80-70 90 80v50H0z"/><circle cx="280" cy="36" r="18" fill="#ffe9b0"/></svg>`;

const FOLDER = '/buckets/photos/iceland/';

/** The address of each view, the controls that lead to it, and an element that it has when it is complete. */
const VIEWS = {
  overview: ['/', [], '.verdict'],
  buckets: ['/buckets'],
  top: ['/buckets/photos/'],
  files: [FOLDER, ['Select notes.md']],
  object: [`${FOLDER}puffin.svg`],
  history: [`${FOLDER}?history`, ['3 files deleted'], '[aria-busy=false] .planned'],
  rights: ['/buckets/photos/?access'],
  settings: ['/buckets/photos/?settings'],
  delete: [FOLDER, ['Select all', 'Delete the selection'], 'dialog form'],
  create: ['/buckets', ['Create a bucket'], 'dialog form'],
  blank: ['/buckets/uploads/'],
  invitation: ['/buckets/uploads/?history'],
  users: ['/access'],
  user: ['/access/users/ann'],
  keys: ['/access/keys'],
  charts: ['/requests'],
  trace: ['/requests?trace'],
  why: ['/requests?trace', ['errors', 'Filter', 'Why? PutObject photos/iceland/new.jpg'], 'dialog form'],
  servers: ['/servers'],
  activity: ['/activity'],
};

export async function looks({ tab, store, step, isLong }) {
  const found = [];
  async function check(name) {
    for (const width of [390, 1280]) {
      for (const scheme of isLong ? ['dark', 'light'] : ['light']) {
        await tab.look(width, scheme);
        found.push(...(await tab.violations()).map(it => `${name}, ${width}, ${scheme}: ${it}`));
        if (process.env.PICTURES) await tab.picture(`${process.env.PICTURES}/${name}-${width}-${scheme}.png`);
      }
    }
  }
  const visit = (who, names) => step(`${who}: ${names.length} views`, async () => {
    for (const name of names) {
      const [hash, controls = [], part = 'h1'] = VIEWS[name];
      await tab.open(hash);
      await tab.press(...controls);
      await tab.shows(part, /./);
      assert.doesNotMatch(await tab.text('main'), /cannot be shown|undefined|NaN|\bnull\b|\[object/, name);
      await check(`${who}-${name}`);
      if (part.includes('dialog')) await tab.key('Escape');
    }
  });

  await store.start(0);
  await tab.load();
  await check('sign-in');
  await tab.signIn(ROOT);
  if (isLong) {
    await visit('empty', ['overview', 'buckets', 'users', 'charts', 'servers', 'activity']);
    await store.start(1);
    await store.start(2);
    await store.reaches('safe');
  }
  const reader = await fill(store);
  await visit('root', isLong ? Object.keys(VIEWS) : ['overview', 'object', 'history', 'delete']);

  await step('the list of buckets has badges, a filter and an order', async () => {
    await tab.open('/buckets');
    await tab.press('Sort by Size');
    await tab.shows('.buckets tbody', /^photos versioned history \d+ [\d.]+ KiB.*website public 1 /);
    await tab.fill({ filter: 'LOAD' });
    assert.equal(await tab.text('.buckets a'), 'uploads');
  });

  if (isLong) {
    await tab.open(`${FOLDER}raw/`);
    await tab.dialog(['Select all', 'Delete the selection']);
    await tab.ended(/Undo/);
    await check('root-task');

    await tab.signIn(await store.user('mona', '--policy KvfsMonitor'));
    await visit('monitor', ['overview', 'charts', 'activity', 'servers']);
    assert.doesNotMatch(await tab.text('main'), /Drain|Add a server/);
    await tab.signIn(await store.user('otto', '--policy KvfsOperator'));
    await visit('operator', ['buckets', 'settings', 'keys', 'trace', 'servers']);
    assert.match(await tab.text('main'), /Drain/);
  }

  await tab.signIn(reader);
  await visit('reader', isLong ? ['buckets', 'top', 'files', 'object', 'history', 'rights', 'settings'] : ['files']);
  if (isLong) {
    await tab.signIn(ROOT);
    await store.kill(2);
    await eventually(async () => assert((await store.admin('GET', 'status')).nodes.some(it => it.health === 'Down')), 90);
    await visit('dead', ['overview', 'servers', 'charts', 'trace', 'object', 'activity']);
  }
  assert.deepEqual(found, []);
}

/** Creates buckets and files, and returns the key of a user who may read one folder. */
async function fill(store) {
  const photos = Array.from({ length: 9 }, (_, nth) => [`iceland/IMG_${2040 + nth}.jpg`, String(nth).repeat(30_000 + 7919 * nth)]);
  await store.bucket('photos', { ...Object.fromEntries(photos), 'iceland/raw/1.dng': 'raw', 'japan/fuji.jpg': 'snow', 'iceland/notes.md': 'Vik' },
    { hasHistory: true, hasVersions: true });
  await store.admin('POST', 'bucket/history?bucket=photos', { action: 'create-snapshot', name: 'before-cleanup' });
  await store.ok('POST', '/photos?delete', `<Delete>${photos.slice(0, 3).map(([key]) => `<Object><Key>${key}</Key></Object>`).join('')}</Delete>`);
  await store.write('photos', { 'iceland/notes.md': 'The road to Vik is open.', 'iceland/puffin.svg': 'draft' });
  await store.ok('PUT', '/photos/iceland/puffin.svg', PICTURE, { 'content-type': 'image/svg+xml', 'x-amz-tagging': 'trip=2026', 'x-amz-meta-author': 'Ann' });
  await store.bucket('uploads');
  await store.bucket('website', { 'index.html': 'home' });
  await store.shell('kvfs bucket access website --read public; kvfs bucket lifecycle photos --old-versions 90; kvfs bucket quota photos --size 500GiB');
  const reader = await store.user('ann', '--read photos/iceland/');
  await store.send('PUT', '/photos/iceland/new.jpg', { session: await store.signIn(reader) });
  return reader;
}
