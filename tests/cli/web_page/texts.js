// Runs in the page and returns what is wrong with its texts: keys or blanks that a language lacks, and situations without words.
(async () => {
  const load = (file) => import(new URL(file, document.querySelector('script').src));
  const [{ DICTIONARIES }, { state, explain, outlook }, { duration }, { prose }] = await Promise.all(
    ['words.js', 'situation.js', 'format.js', 'parts/text.js'].map(load),
  );
  const languages = Object.values(DICTIONARIES);
  const blanks = (text) => text === undefined || [...new Set(text.match(/\{\w+/g))].sort().join();
  const uneven = languages.flatMap(Object.keys).filter((key) => new Set(languages.map((texts) => blanks(texts[key]))).size > 1);

  const situations =
    'failed conflict schema_change held unplaced stuck late differs copying starting paused stopped streaming done';
  const wordless = situations.split(' ').filter((situation) => {
    const job = { name: 'orders', situation, health: 'act', lag_ms: null, detail: null, verify: { differences: 1 } };
    const words = [String(state(job)), outlook(job, 0), ...Object.values(explain(job, { changes: [] }))];
    return /undefined|null|NaN/.test(words.join());
  });
  const durations = [null, 350, 1_900, 252_000, 2_050_000, 90_000_000].map(duration).join(', ');
  const code = prose('after `peer stop`, run ALTER TABLE `a`.`b` ADD KEY (`c`(10)), DROP `d; \x15`').flatMap((part) => part.values ?? []);
  return { uneven, wordless, durations, code };
})();
