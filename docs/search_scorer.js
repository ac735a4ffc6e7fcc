// Ranks the site's search results. Sphinx's defaults put Python names first, but most readers are operators.
var Scorer = {
  score: ([page, title, anchor, _description, score]) => {
    const isBackground = /decisions|internals|ARCHITECTURE|CHANGELOG|CONTRIBUTING|benchmarks/.test(page);
    const isGenerated = /reference\/(settings|cli|raft-commands|python-api)/.test(page);
    const query = new URLSearchParams(location.search).get("q").toLowerCase();
    const isPageTitle = !anchor && title.toLowerCase().includes(query);
    if (isBackground) return score - 4;
    if (isGenerated) return score - 2;
    return isPageTitle ? score + 5 : score;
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
