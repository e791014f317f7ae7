// The daily tasks. One table runs twice: as commands, and in the browser with the keyboard.
//
// A row has the `command`, the page `at` which the `browser` begins, and a `check` of the effect, which gets the output
// of either. If the browser confirms a dialog, that must show the same command.
import assert from 'node:assert/strict';
import { readFileSync, rmSync } from 'node:fs';
import { eventually, keyIn, ROOT, writeFiles } from './store.mjs';

export async function tasks({ tab, store, step, isLong }, servers) {
  for (let nth = 0; nth < servers; nth += 1) await store.start(nth);
  await store.reaches(servers === 1 ? 'unprotected' : 'safe');
  writeFiles({ 'a.txt': 'one', 'site/index.html': 'home', 'site/css/main.css': 'style' });
  await tab.signIn(ROOT);

  for (const way of ['command', 'browser']) {
    rmSync('downloads', { recursive: true, force: true });
    for (const row of table(tab, store, `by-${way}`, servers)) {
      // Each start of `aws` takes a second.
      if (!isLong && row.isLong) continue;
      await step(`${way}: ${row.task}`, async () => {
        await row.before?.();
        const perform = () => (way === 'command' ? store.shell(row.command) : browse(tab, row));
        const output = row.isRepeated ? undefined : await perform();
        await eventually(async () => row.check(row.isRepeated ? await perform() : output));
      });
    }
  }
}

async function browse(tab, { at, browser, command }) {
  if (at) await tab.open(at);
  tab.command = undefined;
  const output = await browser();
  if (tab.command) assert.equal(tab.command, command.replace(' --yes', ''));
  await tab.lacks('.job:not(.ended)');
  return output;
}

function table(tab, store, b, servers) {
  const user = `${b}-app`;
  const files = `/buckets/${b}/`;
  const [history, access, settings] = ['history', 'access', 'settings'].map(it => `${files}?${it}`);
  const site = folder => ({ [`${folder}/index.html`]: 'home', [`${folder}/css/main.css`]: 'style' });
  const has = objects => () => store.has(b, objects);
  const says = pattern => output => assert.match(output, pattern);
  const stored = (path, pattern) => async () => assert.match(await store.ok('GET', path), pattern);
  const gets = async (status, session, method, key) =>
    assert.equal((await store.send(method, `/${b}/${key}`, { session })).status, status);
  const page = `/access/users/${user}`;
  const group = `/access/groups/${b}`;
  const policy = 'arn:aws:iam::aws:policy/AmazonS3ReadOnlyAccess';
  const may = (verdict, action, place) => async () =>
    assert.match(await store.shell(`kvfs user check ${user} s3:${action} ${place} || true`), verdict);
  // No event is sent, so the store itself can stand in for the broker.
  const broker = `${store.url.replace('http', 'amqp')}?exchange=s3`;
  const object = `--bucket ${b} --key a.txt`;
  const setRules = prefixes =>
    store.ok(
      'PUT',
      `/${b}?lifecycle`,
      `<LifecycleConfiguration>${Object.entries(prefixes)
        .map(
          ([id, prefix]) =>
            `<Rule><ID>${id}</ID><Filter><Prefix>${prefix}</Prefix></Filter><Status>Enabled</Status><Expiration><Days>30</Days></Expiration></Rule>`,
        )
        .join('')}</LifecycleConfiguration>`,
    );
  let app;

  return [
    // A metadata backup that began before the last server joined lacks a copy for some seconds.
    // With `isRepeated`, the task runs again until its check passes.
    {
      task: 'see whether the data is safe',
      command: 'kvfs status',
      isRepeated: true,
      at: '/',
      browser: () => tab.shows('.verdict', /one disk|survives the loss|can be lost if/i),
      check: says(servers === 1 ? /one disk/i : /safe: no data is lost|No copies are missing\. No data is lost/),
    },
    {
      task: 'list the disks',
      command: 'kvfs disk list',
      at: '/',
      browser: () => tab.press('Servers').then(() => tab.shows('.list', /Drain/)),
      check: output => assert.equal(new Set(output.match(/(alpha|beta|gamma):\S*d1/g)).size, servers),
    },
    {
      task: 'create a bucket',
      command: `kvfs bucket create ${b}`,
      at: '/buckets',
      browser: () => tab.dialog('Create a bucket', { name: b, undo: 'none' }),
      check: has({}),
    },
    {
      task: 'keep a history',
      command: `kvfs bucket history ${b} --keep 3d`,
      at: history,
      browser: () => tab.dialog('Keep a history', { keep: '3d' }),
      check: stored(`/v1/admin/bucket/history?bucket=${b}`, /"keep_seconds":259200/),
    },
    {
      task: 'upload a file',
      command: `kvfs cp a.txt s3://${b}/a.txt`,
      at: files,
      browser: () => tab.choose('files', 'a.txt'),
      check: has({ 'a.txt': 'one' }),
    },
    {
      task: 'find the S3 address',
      command: 'kvfs whoami',
      at: '/',
      browser: () => tab.shows('[aria-labelledby=address]', /http/),
      check: says(new RegExp(store.url)),
    },
    {
      task: 'upload a folder',
      command: `kvfs sync site s3://${b}/site`,
      at: files,
      browser: () => tab.choose('folder', 'site'),
      check: has({ 'a.txt': 'one', ...site('site') }),
    },
    {
      task: 'find a file',
      command: `kvfs ls -l ${b} | grep ain`,
      at: files,
      browser: () =>
        tab
          .fill({ find: 'ain' })
          .then(() => tab.key('Enter'))
          .then(() => tab.shows('.objects tbody', /css/)),
      check: says(/^(?!.*index).*site\/css\/main\.css(?!.*index)/s),
    },
    {
      task: 'measure a folder',
      command: `kvfs du ${b}/site --depth 0`,
      at: files,
      browser: () => tab.press('Measure site/').then(() => tab.shows('.objects', /site\/ \d/)),
      check: says(/\b9 B/),
    },
    {
      task: 'download a file',
      command: `mkdir downloads; kvfs cp s3://${b}/a.txt downloads/a.txt`,
      browser: () => tab.press('a.txt', 'Download'),
      check: () => assert.equal(readFileSync('downloads/a.txt', 'utf8'), 'one'),
    },
    {
      task: 'share a file',
      command: `kvfs share s3://${b}/a.txt --for 7d`,
      browser: () => tab.dialog('Share', { time: '7d' }, { result: /http:/ }),
      check: async output =>
        assert.equal(await (await fetch(/http:\S+Expires=604800\S*/.exec(output)[0])).text(), 'one'),
    },
    {
      task: 'delete a file',
      command: `kvfs rm s3://${b}/a.txt`,
      browser: () => tab.dialog('Delete'),
      check: has(site('site')),
    },
    {
      task: 'undo a delete',
      command: `kvfs undo ${b}/a.txt`,
      browser: () => tab.press('Undo'),
      check: has({ 'a.txt': 'one', ...site('site') }),
    },
    {
      task: 'take a snapshot',
      command: `kvfs snapshot create ${b} good`,
      at: history,
      browser: () => tab.dialog('Take a snapshot', { name: 'good' }),
      check: stored(`/v1/admin/bucket/history?bucket=${b}`, /"name":"good"/),
    },
    {
      task: 'rename a folder',
      command: `kvfs mv --no-clobber -r s3://${b}/site/ s3://${b}/www/`,
      at: files,
      browser: () => tab.dialog(['Select site/', 'Rename the selection'], { name: 'www' }),
      check: has({ 'a.txt': 'one', ...site('www') }),
    },
    {
      task: 'restore the bucket',
      command: `kvfs restore ${b} --snapshot good --delete-new`,
      at: history,
      browser: () => tab.dialog(['good', 'deletesNew', 'Restore 4 files']),
      check: has({ 'a.txt': 'one', ...site('site') }),
    },
    {
      task: 'remove a snapshot',
      command: `kvfs snapshot remove ${b} good`,
      at: history,
      browser: () => tab.dialog(['good', 'Remove the snapshot']),
      check: stored(`/v1/admin/bucket/history?bucket=${b}`, /^(?!.*"good")/),
    },
    {
      task: 'copy a file',
      command: `kvfs cp --no-clobber s3://${b}/a.txt s3://${b}/site/b.txt`,
      at: `${files}a.txt`,
      browser: () => tab.dialog('Copy', { to: `${b}/site`, name: 'b.txt' }),
      check: has({ 'a.txt': 'one', 'site/b.txt': 'one', ...site('site') }),
    },
    {
      task: 'delete a folder',
      command: `kvfs rm -r s3://${b}/site/ --yes`,
      at: files,
      browser: () => tab.dialog(['Select site/', 'Delete the selection']),
      check: has({ 'a.txt': 'one' }),
    },
    {
      task: 'make a bucket public',
      command: `kvfs bucket access ${b} --read public`,
      at: access,
      browser: () => tab.dialog('Make public'),
      check: () => gets(200, null, 'GET', 'a.txt'),
    },
    {
      task: 'find risks',
      command: 'kvfs doctor || true',
      at: '/',
      browser: () => tab.shows('.findings', /without a key|public/),
      check: says(new RegExp(b)),
    },
    {
      task: 'make it private',
      command: `kvfs bucket access ${b} --private`,
      at: access,
      browser: () => tab.dialog('Make private'),
      check: () => gets(403, null, 'GET', 'a.txt'),
    },
    {
      task: 'block public access',
      command: `kvfs bucket access ${b} --block-public`,
      browser: () => tab.dialog('Block public access'),
      check: stored(`/${b}?publicAccessBlock`, /(>true<.*){4}/),
    },
    {
      task: 'unblock it',
      command: `kvfs bucket access ${b} --unblock-public`,
      browser: () => tab.dialog('Unblock'),
      check: () => gets(404, store.session, 'GET', '?publicAccessBlock'),
    },
    {
      task: 'connect an application',
      command: `kvfs user add ${user} --write ${b}/in/`,
      at: '/access',
      browser: () => tab.dialog('Add a user', { name: user, write: `${b}/in/` }, { result: /SECRET/ }),
      check: async output => {
        app = await store.signIn(keyIn(output));
        await gets(200, app, 'PUT', 'in/x');
      },
    },
    {
      task: 'create a key that expires',
      command: `kvfs user key ${user} --description backup --expires 30d`,
      at: `/access/users/${user}`,
      browser: () => tab.dialog('Create a key', { description: 'backup', days: '30' }, { result: /SECRET/ }),
      check: async output => {
        const key = (await store.admin('GET', 'keys/all')).keys.find(it => it.id === keyIn(output).id);
        assert.deepEqual(
          [key.description, Math.round((Date.parse(key.expires_at) - Date.parse(key.created_at)) / 86400_000)],
          ['backup', 30],
        );
      },
    },
    {
      task: 'see who has access',
      command: `kvfs bucket access ${b}`,
      at: access,
      browser: () => tab.text('main'),
      check: says(new RegExp(`${user}.*write.* in/`)),
    },
    {
      task: 'see failed requests',
      before: () => gets(403, app, 'GET', 'a.txt'),
      command: `kvfs trace --errors --user ${user} --since 10m`,
      at: '/requests?trace',
      browser: () =>
        tab
          .fill({ user, errors: true })
          .then(() => tab.press('Filter'))
          .then(() => tab.shows('.trace tbody', /^(?!.*PutObject).+/)),
      check: says(/403.*GetObject.*a\.txt/),
    },
    {
      task: 'explain a denial',
      command: 'kvfs why',
      browser: () =>
        tab
          .press(`Why? GetObject ${b}/a.txt`)
          .then(() => tab.shows('dialog', /./))
          .finally(() => tab.key('Escape')),
      check: says(new RegExp(`kvfs user add ${user} --read ${b}`)),
    },
    {
      task: 'let a user read',
      command: `kvfs bucket access ${b} --read user/${user}`,
      at: access,
      browser: () => tab.dialog('Give access', { name: user }),
      check: () => gets(200, app, 'GET', 'a.txt'),
    },
    {
      task: 'allow another site',
      command: `kvfs bucket cors ${b} --allow https://app.example.org --methods GET,HEAD`,
      browser: () => tab.dialog('Allow a site', { origin: 'https://app.example.org' }),
      check: stored(`/${b}?cors`, /<AllowedOrigin>https:\/\/app.example.org</),
    },
    {
      task: 'refuse that site',
      command: `kvfs bucket cors ${b} --remove https://app.example.org`,
      browser: () => tab.dialog('Remove https://app.example.org'),
      check: () => gets(404, store.session, 'GET', '?cors'),
    },
    {
      task: 'see what buckets grant',
      command: 'kvfs user list',
      at: page,
      browser: () =>
        tab
          .shows('[aria-label="Permissions in force"]', /bucket policy/)
          .then(() => tab.open('/access'))
          .then(() => tab.shows('.holders', /bucket policy/)),
      check: says(new RegExp(`bucket policy of ${b} .*read`)),
    },
    {
      task: 'see that a fork refuses a writer',
      command: `kvfs user check ${user} s3:PutObject ${b}-fork/x || true`,
      before: () => store.shell(`kvfs bucket fork ${b} ${b}-fork; kvfs user add ${user} --write ${b}-fork`),
      at: page,
      browser: () => tab.shows('main', /-fork read and write \(not in force/),
      check: says(/refuse/),
    },
    {
      task: 'lower a permission',
      command: `kvfs user detach ${user} --bucket ${b}/in/\nkvfs user add ${user} --read ${b}/in/`,
      browser: () => tab.dialog(`Change ${b}/in/`, { right: 'read' }),
      check: () => gets(403, app, 'PUT', 'in/x'),
    },
    {
      task: 'raise a permission',
      command: `kvfs user add ${user} --write ${b}/in/`,
      browser: () => tab.dialog('Add a permission', { place: `${b}/in/`, right: 'write' }),
      check: () => gets(200, app, 'PUT', 'in/x'),
    },
    {
      task: 'remove a permission',
      command: `kvfs user detach ${user} --bucket ${b}/in/`,
      browser: () => tab.dialog(`Remove ${b}/in/`),
      check: () => gets(403, app, 'PUT', 'in/x'),
    },
    {
      task: 'take a bucket away',
      command: `kvfs bucket access ${b} --remove user/${user}`,
      at: access,
      browser: () => tab.dialog(`Remove ${user}`),
      check: () => gets(403, app, 'GET', 'a.txt'),
    },
    {
      task: 'remove a key of a user',
      command: `kvfs user key ${user} --remove ${b}-key`,
      before: () =>
        store.shell(`SECRET=${ROOT.secret} kvfs user add ${user} --id ${b}-key --secret-env SECRET --group ${b}-team`),
      at: page,
      browser: () => tab.dialog(`Remove ${b}-key`),
      check: stored('/v1/admin/keys/all', new RegExp(`^(?!.*${b}-key)`)),
    },
    {
      task: 'leave a group',
      command: `kvfs user detach ${user} --group ${b}-team`,
      browser: () => tab.dialog(`Remove ${b}-team`),
      check: () => store.shell('kvfs user list').then(says(/^(?!.*-team)/s)),
    },
    {
      task: 'add a group',
      isLong: true,
      command: `aws iam create-group --group-name ${b}`,
      at: '/access/groups',
      browser: () => tab.dialog('Add a group', { name: b }),
      check: () => store.shell(`aws iam get-group --group-name ${b}`),
    },
    {
      task: 'add a member',
      isLong: true,
      command: `aws iam add-user-to-group --group-name ${b} --user-name ${user}`,
      at: group,
      browser: () => tab.dialog('Add a member', { name: user }),
      check: () => store.shell('kvfs user list').then(says(new RegExp(`group ${b}`))),
    },
    {
      task: 'attach a policy',
      isLong: true,
      command: `aws iam attach-group-policy --group-name ${b} --policy-arn ${policy}`,
      browser: () => tab.dialog('Attach a policy', { policy }),
      check: may(/^allowed/, 'GetObject', `${b}/a.txt`),
    },
    {
      task: 'remove a group with its members',
      isLong: true,
      command: [
        `kvfs user detach ${user} --group ${b}`,
        `aws iam detach-group-policy --group-name ${b} --policy-arn ${policy}`,
        `aws iam delete-group --group-name ${b}`,
      ].join('\n'),
      at: group,
      browser: () => tab.dialog(`Remove ${b}`),
      check: may(/^refused/, 'GetObject', `${b}/a.txt`),
    },
    {
      task: 'revoke sessions',
      command: `kvfs user revoke ${user}`,
      at: page,
      browser: () => tab.dialog('Revoke sessions'),
      check: () => gets(401, app, 'GET', 'a.txt'),
    },
    {
      task: 'create a key of an account',
      command: `kvfs keys create ${b}`,
      at: '/access/keys',
      browser: () => tab.dialog('Create an access key', { user: b }, { result: /SECRET/ }),
      check: output => store.signIn(keyIn(output)),
    },
    {
      task: 'remove a key of an account',
      command: `kvfs keys remove ${b}-old`,
      before: () => store.shell(`SECRET=${ROOT.secret} kvfs keys create ${b} --id ${b}-old --secret-env SECRET`),
      at: '/access/keys',
      browser: () => tab.dialog(`Remove ${b}-old`),
      check: stored('/v1/admin/keys/all', new RegExp(`^(?!.*${b}-old)`)),
    },
    {
      task: 'remove a user',
      command: `kvfs user remove ${user}`,
      at: page,
      browser: () => tab.dialog(`Remove ${user}`),
      check: stored('/v1/admin/keys/all', new RegExp(`^(?!.*${user})`)),
    },
    {
      task: 'see who changed what',
      command: 'kvfs events',
      at: '/activity',
      browser: () => tab.text('.events'),
      check: says(new RegExp(user)),
    },
    {
      task: 'keep old versions',
      command: `kvfs bucket versions ${b} on`,
      at: settings,
      browser: () => tab.dialog('Keep old versions'),
      check: stored(`/${b}?versioning`, /Enabled/),
    },
    {
      task: 'delete an old version',
      before: () => store.write(b, { 'a.txt': 'two', 'in/x': null }),
      command: `kvfs rm s3://${b}/a.txt --version null`,
      at: `${files}a.txt`,
      browser: () => tab.dialog('Delete version 1'),
      check: () => gets(404, store.session, 'GET', 'a.txt?versionId=null').then(has({ 'a.txt': 'two' })),
    },
    {
      task: 'expire files',
      command: `kvfs bucket lifecycle ${b} --prefix tmp/ --expire 30`,
      at: settings,
      browser: () => tab.dialog('Add a rule', { id: 'tmp', prefix: 'tmp/', days: '30' }),
      check: stored(`/${b}?lifecycle`, /tmp\/.*<Days>30</),
    },
    {
      task: 'keep files longer',
      command: `kvfs bucket lifecycle ${b} --remove short --prefix tmp/ --expire 365`,
      before: () => setRules({ short: 'tmp/' }),
      at: settings,
      browser: () => tab.dialog('Edit the rule short', { days: '365' }),
      check: stored(`/${b}?lifecycle`, /^(?!.*>30<).*>365</s),
    },
    {
      task: 'remove one of two rules',
      command: `kvfs bucket lifecycle ${b} --remove one`,
      before: () => setRules({ one: 'a/', two: 'b/' }),
      at: settings,
      browser: () => tab.dialog('Remove the rule one'),
      check: stored(`/${b}?lifecycle`, /^(?!.*>one<).*>two</s),
    },
    {
      task: 'set a quota',
      command: `kvfs bucket quota ${b} --size 1GiB --objects none`,
      browser: () => tab.dialog('Change the quota', { size: '1GiB' }),
      check: stored(`/v1/admin/usage?bucket=${b}`, /"bytes":1073741824/),
    },
    {
      task: 'encrypt new files',
      command: `kvfs bucket encrypt ${b}`,
      browser: () => tab.dialog('Change the encryption'),
      check: stored(`/${b}?encryption`, /AES256/),
    },
    {
      task: 'lock new files',
      command: `kvfs bucket lock ${b} --days 2 --mode governance`,
      browser: () => tab.dialog('Change the object lock', { days: '2' }),
      check: stored(`/${b}?object-lock`, /GOVERNANCE.*<Days>2</),
    },
    {
      task: 'send events to a webhook',
      command: `kvfs target add ${b} http://127.0.0.1:9/ --account admin\nkvfs bucket notify ${b} --target ${b} --events put --suffix .jpg`,
      browser: () =>
        tab.dialog(
          'Add a webhook or broker',
          { target: b, url: 'http://127.0.0.1:9/', events: 'put', suffix: '.jpg' },
          { result: /test has failed/ },
        ),
      check: stored(`/${b}?notification`, /ObjectCreated.*\.jpg/),
    },
    {
      task: 'send further events',
      command: `kvfs bucket notify ${b} --target ${b} --events 's3:ObjectCreated:*,delete' --suffix .jpg`,
      at: settings,
      browser: () => tab.dialog('Add a webhook or broker', { target: b, events: 'delete', suffix: '.jpg' }),
      check: stored(`/${b}?notification`, /ObjectCreated.*ObjectRemoved/),
    },
    {
      task: 'stop the events',
      command: `kvfs bucket notify ${b} --remove ${b}-1`,
      before: () => store.shell(`kvfs bucket notify ${b} --remove ${b} --target ${b}`),
      at: settings,
      browser: () => tab.dialog(`Remove the rule for ${b}`),
      check: stored(`/${b}?notification`, /^(?!.*Queue)/s),
    },
    {
      task: 'send events to a broker',
      command: `kvfs target add amqp-${b} '${broker}' --account admin --token-file FILE\nkvfs bucket notify ${b} --target amqp-${b} --events put`,
      before: () => writeFiles({ FILE: 'ann:pass word' }),
      browser: () =>
        tab.dialog(
          'Add a webhook or broker',
          {
            target: `amqp-${b}`,
            url: broker,
            token: 'ann:pass word',
            events: 'put',
          },
          { result: /test has failed/ },
        ),
      check: async () => {
        await stored(`/${b}?notification`, new RegExp(`:amqp-${b}<`))();
        writeFiles({ 'broker.toml': `[targets.amqp-${b}]\nurl = '${broker}'\ntoken_file = 'FILE'` });
        assert.deepEqual(JSON.parse(await store.shell('kvfs apply broker.toml --dry-run --json')).changes, []);
      },
    },
    {
      task: "stop the events of a rule in MinIO's form",
      command: `kvfs bucket notify ${b} --remove jobs`,
      before: () =>
        store.ok(
          'PUT',
          `/${b}?notification`,
          `<NotificationConfiguration><QueueConfiguration><Id>jobs</Id><Queue>arn:minio:sqs::${b}:amqp</Queue>
          <Event>s3:ObjectCreated:*</Event></QueueConfiguration></NotificationConfiguration>`,
        ),
      at: settings,
      browser: () => tab.dialog(`Remove the rule for amqp-${b}`),
      check: stored(`/${b}?notification`, /^(?!.*Queue)/s),
    },
    {
      task: 'replicate to another site',
      command: `kvfs bucket replicate ${b} --to ${b}-site --prefix in/`,
      before: () =>
        store.shell(`echo id:secret | kvfs target add ${b}-site s3+http://127.0.0.1:9/copy --key-file /dev/stdin`),
      at: settings,
      browser: () => tab.dialog('Add a site', { target: `${b}-site`, prefix: 'in/' }),
      check: stored(`/${b}?replication`, /<Prefix>in\/<.*-site</),
    },
    {
      task: 'replicate a second folder',
      command: `kvfs bucket replicate ${b} --to ${b}-site --prefix in/ --prefix out/`,
      at: settings,
      browser: async () => {
        await tab.dialog('Add a site', { target: `${b}-site`, prefix: 'out/' });
        await tab.shows(
          '[aria-label=Replication]',
          /“in\/” or “out\/”.*Warning: the rule for \S+ copies nothing for now/s,
        );
      },
      check: stored(`/${b}?replication`, /<Prefix>in\/<.*<Prefix>out\/</),
    },
    {
      task: 'stop the replication',
      command: `kvfs bucket replicate ${b} --to ${b}-site --off`,
      at: settings,
      browser: () => tab.dialog(`Stop replicating to ${b}-site`),
      check: () => gets(404, store.session, 'GET', '?replication'),
    },
    {
      task: 'serve a website',
      command: `kvfs bucket website ${b} --index index.html --error /404.html`,
      browser: () => tab.dialog('Change the website', { error: '/404.html' }),
      check: stored(`/${b}?website`, /<Key>404\.html</),
    },
    {
      task: 'end the website',
      command: `kvfs bucket website ${b} --off`,
      browser: () => tab.dialog('End the website'),
      check: () => gets(404, store.session, 'GET', '?website'),
    },
    {
      task: 'choose the redundancy',
      command: `kvfs bucket redundancy ${b} --copies ${servers}`,
      browser: () => tab.dialog('Change the redundancy', { kind: 'copies', copies: String(servers) }),
      check: stored(`/v1/admin/bucket/policy?bucket=${b}`, new RegExp(`"copies":${servers}`)),
    },
    {
      task: 'restore an encrypted version',
      isLong: true,
      before: async () => {
        await store.ok('PUT', `/${b}-old`);
        await store.ok('PUT', `/${b}-old/k`, 'one', { 'x-amz-server-side-encryption': 'AES256' });
        await store.shell(`kvfs bucket versions ${b}-old on`);
        await store.ok('PUT', `/${b}-old/k`, 'two');
      },
      command: `aws s3api copy-object --bucket ${b}-old --key k --copy-source '${b}-old/k?versionId=null' --server-side-encryption AES256`,
      at: `/buckets/${b}-old/k`,
      browser: () => tab.dialog('Restore version 1'),
      check: async () => assert.match(await store.shell(`aws s3api head-object --bucket ${b}-old --key k`), /AES256/),
    },
    {
      task: 'set a tag',
      isLong: true,
      command: `aws s3api put-object-tagging ${object} --tagging '{"TagSet":[{"Key":"k","Value":"v"}]}'`,
      at: `${files}a.txt`,
      browser: () => tab.dialog('Set a tag', { name: 'k', value: 'v' }),
      check: stored(`/${b}/a.txt?tagging`, />k<.*>v</),
    },
    ...[
      ['Set a legal hold', 'ON'],
      ['Lift the legal hold', 'OFF'],
    ].map(([task, status]) => ({
      task,
      isLong: true,
      command: `aws s3api put-object-legal-hold ${object} --legal-hold Status=${status}`,
      browser: () => tab.dialog(task),
      check: stored(`/${b}/a.txt?legal-hold`, new RegExp(`>${status}<`)),
    })),
    {
      task: 'create a folder',
      isLong: true,
      command: `aws s3api put-object --bucket ${b}-fork --key new/`,
      at: `/buckets/${b}-fork/`,
      browser: () => tab.dialog('New folder', { name: 'new' }),
      check: stored(`/${b}-fork/new/`, /^$/),
    },
    {
      task: 'empty and remove a bucket',
      command: `kvfs bucket history ${b} --off\nkvfs rb --force ${b} --yes`,
      at: settings,
      browser: () => tab.dialog('Empty and remove', { name: b }),
      check: () => gets(404, store.session, 'HEAD', ''),
    },
  ];
}
