// Runs in the page. Sends the requests of every action to the job `page`, and returns the keys of the actions with the codes of any refusals.
async (text) => {
  const load = (file) => import(new URL(file, document.querySelector('script').src));
  const [{ get, post }, { jobActions, conflictActions, drainAction, submitAction }] = await Promise.all(
    ['api.js', 'actions.js'].map(load),
  );
  const offered = (situation) => (job) => jobActions({ ...job, situation })[0];
  const results = [];
  for (const choose of [
    ...['streaming', 'paused', 'failed', 'schema_change', 'conflict'].map(offered),
    ...[0, 1, 2].map((at) => (job) => conflictActions(job, '3e11fa47-71ca-11e1-9e33-c80aa9429562:1')[at]),
    (job) => submitAction({ ...job, result: 'update', differences: [] }, text),
    ...['alive', 'draining'].map((state) => () => drainAction({ name: 'one', state })),
  ]) {
    const { key, steps } = choose((await get('overview')).jobs.find((job) => job.name === 'page'));
    results.push(key);
    for (const { path, body } of steps) await post(path, body?.('why')).catch((error) => results.push(error.faults[0].code));
  }
  return results.join(' ');
}
