// Rank the results of a search. The weights are Sphinx's own, which a scorer must repeat.
const CONTRIBUTORS_PAGES = /^(benchmarks|docs\/contributing|experiment|tests|tools)\//;

var Scorer = {
  title: 15,
  partialTitle: 7,
  term: 5,
  partialTerm: 2,
  score([page, , anchor, , score]) {
    const isInHeading = anchor || score > Scorer.title; // the whole query, not only one word
    if (isInHeading) return score + 5;
    if (page === "docs/operations/troubleshooting") return score + 1;
    return CONTRIBUTORS_PAGES.test(page) ? score / 4 : score;
  },
};
