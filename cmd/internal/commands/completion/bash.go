package completion

import (
	"slices"
	"strings"

	"github.com/skerrydb/skerry/cmd/internal/base/output"
)

// bashWord is one word of a bash command line. It may be unfinished.
type bashWord struct {
	// raw is the word as typed, and text is the word with quotes and escapes removed.
	raw, text string
	// quote is the quote character that is still open at the end of the word, or 0.
	quote byte
}

// bashWords splits an unfinished command line into words. The last word is the one being typed, and may be empty. Only ~/ is
// expanded.
func bashWords(line, home string) []bashWord {
	var words []bashWord
	var text []byte
	start, quote := 0, byte(0)
	for i := 0; i < len(line); i++ {
		letter := line[i]
		switch {
		case quote == 0 && (letter == ' ' || letter == '\t' || letter == '\n'):
			if i > start {
				words = append(words, bashWord{line[start:i], string(text), 0})
			}
			start, text = i+1, nil
		case letter == quote && quote != 0:
			quote = 0
		case quote == 0 && (letter == '\'' || letter == '"'):
			quote = letter
		case quote == 0 && letter == '~' && i == start && strings.HasPrefix(line[i:], "~/") && home != "":
			text = append(text, home...)
		case letter == '\\' && quote != '\'':
			if i+1 == len(line) {
				break
			}
			if quote == '"' && !strings.ContainsRune("$`\"\\", rune(line[i+1])) {
				text = append(text, letter)
			}
			i++
			text = append(text, line[i])
		default:
			text = append(text, letter)
		}
	}
	return append(words, bashWord{line[start:], string(text), quote})
}

// forBash escapes the candidates for bash. Bash replaces only a suffix of the word being typed; the parameter "replaced" is that
// suffix. So each result is only the part of a candidate that goes in place of the suffix. Candidates that cannot be written inside
// the currently open quotes are omitted.
func forBash(all []candidate, word bashWord, replaced string) []string {
	stays, ok := strings.CutSuffix(word.raw, replaced)
	if !ok {
		return nil
	}
	kept := bashWords(stays, "")
	if len(kept) != 1 {
		return nil
	}
	var texts []string
	for _, one := range all {
		rest, ok := strings.CutPrefix(one.text, kept[0].text)
		if !ok {
			continue
		}
		if text, ok := output.QuoteForBash(rest, kept[0].quote); ok {
			texts = append(texts, text)
		}
	}
	return slices.Compact(texts)
}
