package shell

import (
	"cmp"
	"maps"
	"regexp"
	"slices"
	"strings"
)

// Command returns a skerry command for a message. Each "?" in the pattern stands for a value, and further values are
// appended as arguments.
func Command(pattern string, values ...string) string {
	words, dashed := []string{"skerry"}, []string{"--"}
	for _, word := range strings.Fields(pattern + strings.Repeat(" ?", len(values)-strings.Count(pattern, "?"))) {
		if word != "?" {
			words = append(words, word)
			continue
		}
		// An argument that looks like a flag must follow "--".
		last := words[len(words)-1]
		if ofFlag := last[0] == '-' && strings.Contains(pattern, last+" ?"); !ofFlag && strings.HasPrefix(values[0], "-") {
			dashed = append(dashed, Quote(values[0]))
		} else {
			words = append(words, Quote(values[0]))
		}
		values = values[1:]
	}
	if len(dashed) > 1 {
		words = append(words, dashed...)
	}
	return strings.Join(words, " ")
}

// In a message, a command ends at punctuation, or before one of these words.
const punctuation = ".,:"

var (
	prose = strings.Fields(`and or then if to on in with without for from as at by once until while when again afterwards instead first
		has is was can cannot does shows lists finds warns running runs command chooses would completes`)

	// start also matches quoted names, so that it finds no command inside them.
	start    = regexp.MustCompile(`"(?:[^"\\\n]|\\.)*"|(?:^|[\s(])(skerry) [a-z]`)
	nextWord = regexp.MustCompile(`^ ((?:'[^']*'|\\.|[^\s;()'"])+)`)
)

// Phrase is a part of a message: plain words, followed by a command to copy. Each may be empty.
type Phrase struct {
	Words, Command string
	args           []string
}

// Split finds the commands in a message.
func Split(text string) (phrases []Phrase) {
	for from := 0; ; {
		at := start.FindStringSubmatchIndex(text[from:])
		if at == nil {
			return append(phrases, Phrase{Words: text})
		}
		var args []string
		if at[2] >= 0 {
			args = argsAt(text[from+at[3]:])
		}
		if len(args) == 0 {
			from += at[1]
			continue
		}
		p := Phrase{text[:from+at[2]], "skerry " + strings.Join(args, " "), args}
		phrases = append(phrases, p)
		text = text[len(p.Words)+len(p.Command):]
		from = 0
	}
}

func argsAt(text string) (args []string) {
	for {
		match := nextWord.FindStringSubmatch(text)
		if match == nil {
			return args
		}
		word := match[1]
		if !strings.HasSuffix(word, "...") {
			word = strings.TrimRight(word, punctuation)
		}
		if word == "" || slices.Contains(prose, word) {
			return args
		}
		args = append(args, word)
		text = text[1+len(word):]
	}
}

// Given holds the flags with which the reader of a message reaches the cluster and its bucket. A switch has no value.
type Given map[string]string

// Carried lists the flags that belong in Given.
var Carried = strings.Fields("addr tls-ca tls-cert tls-key tls-server-name token-file insecure-token plaintext config.file")

var (
	// local matches the commands that take no address of a router.
	local = regexp.MustCompile(`^(help|serve|node|router|demo|init|config|kubernetes|audit|mirror|bench|inspect|completion|version|` +
		`check (bucket|store)|restore( -from|$)|backup (list|show|verify|remove|-data-dir)|recover -from)( |$)`)
	// needs lists what commands cannot run without. The first word is a flag, which shows whether a command has it already.
	needs = map[string]string{
		"rebuild": "-config.file FILE", "check objects": "-config.file FILE", "check bucket": "-config.file FILE",
		"block remove": "-config.file FILE", "mirror finish": "-from HOST:PORT -to HOST:PORT -config.file FILE",
	}
)

// Complete adds the given flags to the commands in a message, and placeholders for other flags that they need. Nodes
// write most advice, but only the program that prints it knows how its user reaches them.
func Complete(text string, given Given) string {
	var whole strings.Builder
	for _, p := range Split(text) {
		whole.WriteString(p.Words)
		if p.Command != "" {
			end := slices.Index(slices.Concat(p.args, []string{"--"}), "--")
			words := slices.Concat([]string{"skerry"}, p.args[:end], given.missing(p.args[:end]), p.args[end:])
			whole.WriteString(strings.Join(words, " "))
		}
	}
	return whole.String()
}

func (g Given) missing(args []string) (flags []string) {
	if len(args) == 0 || slices.Contains(args, "-help") {
		return nil
	}
	needed := strings.Fields(cmp.Or(needs[args[0]], needs[strings.Join(args[:min(2, len(args))], " ")]))
	if len(needed) > 0 && !slices.Contains(args, needed[0]) {
		flags = needed
		flags[len(flags)-1] = Quote(cmp.Or(g["config.file"], "FILE"))
	}
	if local.MatchString(strings.Join(args, " ")) {
		return flags
	}
	for _, name := range slices.Sorted(maps.Keys(g)) {
		if name == "config.file" || slices.Contains(args, "-"+name) {
			continue
		}
		if flags = append(flags, "-"+name); g[name] != "" {
			flags = append(flags, Quote(g[name]))
		}
	}
	return flags
}
