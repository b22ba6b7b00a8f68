// Command generate writes the alerts, the dashboards, and the lists of findings in the runbooks.
package main

import (
	"bytes"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"os"
	"path/filepath"

	"go.yaml.in/yaml/v3"
)

// anySkerry is the default job selector. The Helm chart replaces this text with the job of its release.
const anySkerry = `job=~".*skerry.*"`

func main() {
	chart := flag.String("chart", "", "folder in the Helm chart for copies of the generated files, because Helm cannot read files outside a chart")
	flag.Parse()
	made, err := files(".", *chart)
	for name, content := range made {
		err = errors.Join(err, os.MkdirAll(filepath.Dir(name), 0o755), os.WriteFile(name, content, 0o644))
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

// files returns the content of all generated files, by path.
func files(folder, chart string) (map[string][]byte, error) {
	if chart == "" {
		return nil, errors.New("-chart is required: run go generate ./deploy/monitoring")
	}
	rules, err := ruleFile()
	if err != nil {
		return nil, err
	}
	made := map[string][]byte{filepath.Join(folder, "alerts.yaml"): rules, filepath.Join(chart, "alerts.yaml"): rules}
	page := filepath.Join(folder, "../../docs/runbooks.md")
	text, err := os.ReadFile(page)
	if err != nil {
		return nil, err
	}
	made[page] = []byte(listFindings(string(text)))
	var dashboards []dashboard
	if err := decode(dashboardSource, &dashboards); err != nil {
		return nil, err
	}
	for _, d := range dashboards {
		for dir, indent := range map[string]string{filepath.Join(folder, "dashboards"): " ", chart: ""} {
			var content bytes.Buffer
			encoder := json.NewEncoder(&content)
			encoder.SetEscapeHTML(false)
			encoder.SetIndent("", indent)
			if err := encoder.Encode(d.model()); err != nil {
				return nil, err
			}
			made[filepath.Join(dir, d.UID+".json")] = content.Bytes()
		}
	}
	return made, nil
}

func decode(source []byte, into any) error {
	decoder := yaml.NewDecoder(bytes.NewReader(source))
	decoder.KnownFields(true)
	return decoder.Decode(into)
}
