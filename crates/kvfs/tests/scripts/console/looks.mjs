// Opens the pages wide and narrow, as root, as a reader and as a writer. axe-core must find nothing, and each must fit its window.
//
// The soak test has all pages, also dark, in an empty store and with a dead server. `crowded` has 50,000 objects.
import assert from 'node:assert/strict';
import { eventually, ROOT } from './store.mjs';

const PICTURE = `<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 320 160"><path fill="#1c3a56" d="M0 0h320v160H0z"/>
  <path fill="#4a7080" d="M0 130l90-60 60 40 80-70 90 80v50H0z"/><circle cx="280" cy="36" r="18" fill="#ffe9b0"/></svg>`;

const PDF = `%PDF-1.4
1 0 obj<</Type/Catalog/Pages 2 0 R>>endobj 2 0 obj<</Type/Pages/Kids[3 0 R]/Count 1>>endobj
3 0 obj<</Type/Page/Parent 2 0 R/MediaBox[0 0 300 400]/Contents 4 0 R>>endobj
4 0 obj<</Length 17>>stream
30 330 240 9 re f
endstream endobj trailer<</Root 1 0 R>>`;

const FOLDER = '/buckets/photos/iceland/';

/** The address of each view, the controls that lead to it, and an element that it has when it is complete. */
const VIEWS = {
  overview: ['/', [], '.verdict'],
  buckets: ['/buckets'],
  top: ['/buckets/photos/'],
  files: [FOLDER, ['Select notes.md']],
  object: [`${FOLDER}puffin.svg`],
  history: [`${FOLDER}?history`, ['3 files deleted'], '[aria-busy=false] .planned'],
  pdf: [`${FOLDER}route.pdf`, [], '.details:has(iframe)'],
  copy: [`${FOLDER}notes.md`, ['Copy'], 'dialog form'],
  fork: [`${FOLDER}?history`, ['before-cleanup', 'Open as a new bucket'], 'dialog form'],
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

/** The views of a user who may only write to one folder. */
const OF_WRITER = ['buckets', 'top', 'files', 'object', 'history', 'copy', 'delete', 'rights', 'settings', 'users'];

/** Returns functions that check the open view and others, and the list of what they find. */
function inspector({ tab, step, isLong }, views) {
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
  const visit = (who, names) =>
    step(`${who}: ${names.length} views`, async () => {
      for (const name of names) {
        const [hash, controls = [], part = 'h1'] = views[name];
        await tab.open(hash);
        await tab.press(...controls);
        await tab.shows(part, /./);
        assert.doesNotMatch(await tab.text('main'), /cannot be shown|undefined|NaN|\bnull\b|\[object/, name);
        await check(`${who}-${name}`);
        if (part.includes('dialog')) await tab.key('Escape');
      }
    });
  return { found, check, visit };
}

export async function crowded(context) {
  const { tab, store, isLong } = context;
  const total = isLong ? 50_000 : 2000;
  const views = {
    ...VIEWS,
    many: ['/buckets/many/'],
    // The largest file is on the last page of the list.
    sorted: ['/buckets/many/', ['Sort by Size'], '.objects [aria-rowindex="3"] [title=zebra]'],
    details: ['/buckets/many/zebra'],
    moved: ['/buckets/many/?history', ['before-move'], '[aria-busy=false] .planned'],
  };
  const { found, visit } = inspector(context, views);
  const objects = (length, start) =>
    Object.fromEntries(Array.from({ length }, (_, nth) => [`${start}${nth}.txt`, String(nth % 100)]));
  await store.start(0);
  await store.bucket(
    'many',
    { ...objects(total - 61, 'scan-'), ...objects(60, 'inbox/'), zebra: 'the largest' },
    { hasHistory: true },
  );
  await store.shell('kvfs snapshot create many before-move; kvfs mv -r s3://many/inbox s3://many/done');
  for (let nth = 0; nth < (isLong ? 300 : 30); nth += 1) await store.bucket(`team-${nth}`);
  await fill(store);
  await tab.signIn(ROOT);
  await visit('crowded', ['overview', 'many', 'sorted', 'details', 'moved', 'activity', 'buckets']);
  const gap = await tab.run('innerHeight - document.querySelector(".buckets").getBoundingClientRect().bottom');
  assert(gap >= 0 && gap < 40, `the list of buckets ends ${gap} px above the edge of the window`);
  assert.deepEqual(found, []);
}

export async function looks(context) {
  const { tab, store, step, isLong } = context;
  const { found, check, visit } = inspector(context, VIEWS);
  await store.start(0);
  await tab.load();
  await check('sign-in');
  await tab.signIn(ROOT);
  await tab.shows('main', /^Your store is ready.*1\. Create a bucket.*http:\/\/192\.0\.2\.1:9000/);
  await visit('empty', ['overview']);
  if (isLong) {
    await visit('empty', ['buckets', 'users', 'keys', 'charts', 'servers', 'activity']);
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

  await tab.signIn(await store.user('wim', '--write photos/iceland/'));
  await visit('writer', isLong ? OF_WRITER : ['rights']);

  await tab.signIn(reader);
  await visit('reader', isLong ? ['buckets', 'top', 'files', 'object', 'history', 'rights', 'settings'] : ['files']);
  if (isLong) {
    await tab.signIn(ROOT);
    await store.kill(2);
    await eventually(
      async () => assert((await store.admin('GET', 'status')).nodes.some(it => it.health === 'Down')),
      90,
    );
    await visit('dead', ['overview', 'servers', 'charts', 'trace', 'object', 'activity']);
  }
  assert.deepEqual(found, []);
}

/** Creates buckets and files, and returns the key of a user who may read one folder. */
async function fill(store) {
  const photos = Array.from({ length: 9 }, (_, nth) => [
    `iceland/IMG_${2040 + nth}.jpg`,
    String(nth).repeat(30_000 + 7919 * nth),
  ]);
  await store.bucket(
    'photos',
    { ...Object.fromEntries(photos), 'iceland/raw/1.dng': 'raw', 'japan/fuji.jpg': 'snow', 'iceland/notes.md': 'Vik' },
    { hasHistory: true, hasVersions: true },
  );
  await store.admin('POST', 'bucket/history?bucket=photos', { action: 'create-snapshot', name: 'before-cleanup' });
  await store.ok(
    'POST',
    '/photos?delete',
    `<Delete>${photos
      .slice(0, 3)
      .map(([key]) => `<Object><Key>${key}</Key></Object>`)
      .join('')}</Delete>`,
  );
  await store.write('photos', { 'iceland/notes.md': 'The road to Vik is open.', 'iceland/puffin.svg': 'draft' });
  await store.ok('PUT', '/photos/iceland/puffin.svg', PICTURE, {
    'content-type': 'image/svg+xml',
    'x-amz-tagging': 'trip=2026',
    'x-amz-meta-author': 'Ann',
  });
  await store.ok('PUT', '/photos/iceland/route.pdf', PDF, { 'content-type': 'application/pdf' });
  await store.bucket('uploads');
  await store.bucket('website', { 'index.html': 'home' });
  await store.shell(
    'kvfs bucket access website --read public; kvfs bucket lifecycle photos --old-versions 90; kvfs bucket quota photos --size 500GiB',
  );
  const reader = await store.user('ann', '--read photos/iceland/');
  await store.send('PUT', '/photos/iceland/new.jpg', { session: await store.signIn(reader) });
  return reader;
}
