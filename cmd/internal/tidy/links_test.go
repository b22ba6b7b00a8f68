package tidy

import (
	"errors"
	"fmt"
	"io/fs"
	"net/url"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
)

var (
	inlineLink    = regexp.MustCompile(`\]\(\s*<?([^)\s>]+)>?(?:\s+"[^"]*")?\s*\)`)
	referenceLink = regexp.MustCompile(`(?m)^ {0,3}\[[^\]]+\]:\s*<?([^\s>]+)>?`)
	inlineCode    = regexp.MustCompile("`[^`\n]*`")
	heading       = regexp.MustCompile(`(?m)^#+ +(.+?) *$`)
	notInAnchors  = regexp.MustCompile(`[^\p{L}\p{N}_ -]`)
)

// links checks that relative links in Markdown point to an existing file or folder, and to an existing heading if they name one.
func links(tree fs.FS) ([]string, error) {
	var offences []string
	err := files(tree, ".md", func(name string, content []byte) error {
		text := inlineCode.ReplaceAllString(withoutFences(string(content)), "")
		matches := append(inlineLink.FindAllStringSubmatch(text, -1), referenceLink.FindAllStringSubmatch(text, -1)...)
		for _, match := range matches {
			fault, err := checkLink(tree, name, match[1])
			if err != nil {
				return err
			}
			if fault != "" {
				offences = append(offences, fmt.Sprintf("%s: link %s: %s", name, match[1], fault))
			}
		}
		return nil
	})
	return offences, err
}

func checkLink(tree fs.FS, from, link string) (fault string, err error) {
	target, err := url.Parse(link)
	if err != nil {
		return "not a link", nil
	}
	if target.Scheme != "" || target.Host != "" {
		return "", nil
	}
	if path.IsAbs(target.Path) {
		return "absolute: make it relative to the file", nil
	}
	name := from
	if target.Path != "" {
		name = path.Join(path.Dir(from), target.Path)
	}
	if !fs.ValidPath(name) {
		return "leaves the repository", nil
	}
	_, err = fs.Stat(tree, name)
	if errors.Is(err, fs.ErrNotExist) {
		return "no such file", nil
	}
	if err != nil || target.Fragment == "" || path.Ext(name) != ".md" {
		return "", err
	}
	page, err := fs.ReadFile(tree, name)
	if err == nil && !slices.Contains(anchors(string(page)), target.Fragment) {
		return "no such heading", nil
	}
	return "", err
}

// anchors returns the anchors that GitHub generates for the headings of a page. If headings are equal, only the first can be
// linked to.
func anchors(page string) []string {
	var names []string
	for _, match := range heading.FindAllStringSubmatch(withoutFences(page), -1) {
		text := notInAnchors.ReplaceAllString(strings.ToLower(match[1]), "")
		names = append(names, strings.ReplaceAll(text, " ", "-"))
	}
	return names
}

// withoutFences removes fenced code blocks from Markdown.
func withoutFences(text string) string {
	var kept []string
	fence := ""
	for line := range strings.SplitSeq(text, "\n") {
		trimmed := strings.TrimSpace(line)
		switch {
		case fence == "" && (strings.HasPrefix(trimmed, "```") || strings.HasPrefix(trimmed, "~~~")):
			fence = trimmed[:3]
		case fence != "" && strings.HasPrefix(trimmed, fence):
			fence = ""
		case fence == "":
			kept = append(kept, line)
		}
	}
	return strings.Join(kept, "\n")
}

func TestLinks(t *testing.T) {
	keeps(t, links)
	breaks(t, links, []string{
		"README.md", "[a](docs/a.md) [b](docs/a.md#part \"title\") ![c](none.png) [d](https://x.y/z) [e](#part)\n[ref]: gone.md\n[ok]: " +
			"<docs/a.md>\n```\n# Part\n```\n",
		"docs/a.md", "## A `part`, or 2\n# Part\n[here](#a-part-or-2) [up](../README.md) [out](../../x) [abs](/README.md) [dir](../docs) " +
			"`[code](none)`\n```\n[code](none)\n```\n~~~\n[code](none)\n~~~\n[mail](mailto:a@b.c) [gone](b%20c.md) [there](d%20e.md)\n",
		"docs/d e.md", "nothing\n",
	}, "README.md: link #part: no such heading", "README.md: link gone.md: no such", "README.md: link none.png: "+
		"no such", "docs/a.md: link ../../x: leaves", "docs/a.md: link /README.md: absolute", "docs/a.md: link b%20c.md: no such")
}
