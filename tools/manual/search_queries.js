// Adapts the theme's search to text that readers paste. The build puts this script before that of the search worker.
(() => {
  const SETUP = 0;
  const QUERY = 2;
  const PHRASE_BOOST = 1e6; // A match in a title counts 1,000 times as much as a match in the text.
  const OPTION_REFERENCE = "reference/commands.html";
  const sections = new Map();
  let phrases = [];

  /** Returns a pattern for each option (--accept-loss) and each compound name (node.yaml) in a query. */
  function findPhrases(query) {
    return (query.match(/--\w[\w-]*|\w+(?:[-./]\w+)+/g) ?? []).map(
      (phrase) => new RegExp(phrase.startsWith("--") ? phrase : phrase.replace(/[-./]/g, "[-./ ]"), "i"),
    );
  }

  /** The index has only the parts of a phrase, so the sections that contain all of it must be ranked here. */
  function preferPhrases() {
    const { search } = lunr.Index.prototype;
    lunr.Index.prototype.search = function (query) {
      const results = search.call(this, query);
      for (const result of results) {
        const found = phrases.filter((phrase) => phrase.test(sections.get(result.ref)));
        result.score *= PHRASE_BOOST ** found.length;
        // Many pages mention an option, and the order among them changes with any edit. One page defines it.
        const definesOption =
          result.ref.startsWith(OPTION_REFERENCE) && found.some((phrase) => phrase.source.startsWith("--"));
        if (definesOption) result.score *= PHRASE_BOOST;
      }
      return results;
    };
  }

  addEventListener("message", ({ data: message }) => {
    if (message.type === SETUP) {
      for (const { location, title, text } of message.data.docs) sections.set(location, `${title} ${text}`);
      preferPhrases();
    } else if (message.type === QUERY) {
      const query = message.data.normalize("NFC"); // Hangul that is copied on macOS can be decomposed.
      phrases = findPhrases(query);
      // Lunr reads these characters as operators, and finds nothing if they are misplaced, as in an option or a path.
      message.data = query.replace(/[-+~^:]/g, " ");
    }
  });
})();
