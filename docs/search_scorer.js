// Ranks the site's search results. Sphinx's defaults put Python names first, but most readers are operators.
var Scorer = {
  score: ([page, _title, _anchor, _description, score]) => {
    const isBackground = /decisions|internals|ARCHITECTURE|CHANGELOG|CONTRIBUTING|benchmarks/.test(page);
    const isGenerated = /reference\/(settings|cli|raft-commands|python-api)/.test(page);
    return score - (isBackground ? 4 : isGenerated ? 2 : 0);
  },
  title: 15,
  partialTitle: 7,
  term: 5,
  partialTerm: 2,
  objNameMatch: 11,
  objPartialMatch: 2,
  objPrio: {},
  objPrioDefault: 0,
};
