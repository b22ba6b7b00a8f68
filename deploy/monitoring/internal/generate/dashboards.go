package main

import (
	"cmp"
	_ "embed"
)

//go:embed dashboards.yaml
var dashboardSource []byte

// The fields of dashboard and panel are documented in dashboards.yaml.
type dashboard struct {
	UID, Title string
	// Group adds a dashboard variable that selects a group.
	Group bool
	Rows  []struct {
		Title  string
		Panels []panel
	}
}

type panel struct {
	Title, Kind, About, Unit, Empty string
	Show                            [][2]string
	Colors                          []any
	Words                           map[string]string
}

type object = map[string]any

const (
	gridWidth = 24
	// These selectors also work if Prometheus does not attach one of the labels that they use. The dashboard variable for that label
	// is then empty, and an empty value matches series that lack the label.
	inCluster   = `cluster=~"$cluster"`
	inNamespace = inCluster + `, namespace=~"$namespace"`
	chosen      = inNamespace + `, job="$job"`
)

var (
	datasource = object{"type": "prometheus", "uid": "${datasource}"}
	heights    = map[string]int{"stat": 4, "table": 6, "": 8}
)

// model returns the dashboard in Grafana's JSON model.
func (d dashboard) model() object {
	var panels []object
	y := 0
	place := func(p object, x, w, h int) {
		p["id"], p["gridPos"] = len(panels)+1, object{"x": x, "y": y, "w": w, "h": h}
		panels = append(panels, p)
	}
	for _, row := range d.Rows {
		if row.Title != "" {
			place(object{"type": "row", "title": row.Title, "collapsed": false, "panels": []object{}}, 0, gridWidth, 1)
			y++
		}
		width, height := gridWidth/len(row.Panels), heights[row.Panels[0].Kind]
		for i, p := range row.Panels {
			place(p.model(), i*width, width, height)
		}
		y += height
	}
	variables := []object{
		{"type": "datasource", "name": "datasource", "label": "Data source", "query": "prometheus"},
		variable("cluster", "skerry_build_info"),
		variable("namespace", "skerry_build_info{"+inCluster+"}"),
		variable("job", "skerry_build_info{"+inNamespace+"}"),
	}
	if d.Group {
		group := variable("group", "skerry_group_leader{"+chosen+"}")
		group["current"] = object{"text": "2", "value": "2"} // group 2 is the first data group
		variables = append(variables, group)
	}
	return object{
		"uid": d.UID, "title": d.Title, "tags": []string{"skerry"}, "schemaVersion": 41, "editable": true, "graphTooltip": 1,
		"time": object{"from": "now-3h", "to": "now"}, "refresh": "30s",
		"templating": object{"list": variables}, "annotations": object{"list": []object{}}, "panels": panels,
		"links": []object{link("dashboards", "Skerry", ""), link("link", "Runbooks", runbooks)},
	}
}

func link(kind, title, url string) object {
	ours := kind == "dashboards"
	return object{
		"type": kind, "title": title, "url": url, "tags": []string{"skerry"}, "icon": "doc", "tooltip": "",
		"asDropdown": false, "includeVars": ours, "keepTime": ours, "targetBlank": !ours,
	}
}

func variable(label, series string) object {
	const onTimeChange, byNumber = 2, 3
	return object{
		"type": "query", "name": label, "label": label, "datasource": datasource,
		"query": "label_values(" + series + ", " + label + ")", "refresh": onTimeChange, "sort": byNumber,
	}
}

func (p panel) model() object {
	var targets []object
	for i, shown := range p.Show {
		// Stat and table panels use instant queries. With a range query, a stat panel would show the last known value, however old.
		targets = append(targets, object{
			"refId": string(rune('A' + i)), "datasource": datasource, "expr": expand(shown[1], chosen), "legendFormat": shown[0],
			"instant": p.Kind != "", "range": p.Kind == "",
		})
	}
	defaults := object{"unit": cmp.Or(p.Unit, "short"), "noValue": cmp.Or(p.Empty, "unknown")}
	m := object{
		"type": cmp.Or(p.Kind, "timeseries"), "title": p.Title, "description": p.About, "datasource": datasource, "targets": targets,
		"fieldConfig": object{"defaults": defaults, "overrides": []object{}},
	}
	switch p.Kind {
	case "stat":
		defaults["color"], defaults["thresholds"], defaults["mappings"] = object{"mode": "thresholds"}, p.thresholds(), p.mappings()
		m["options"] = object{
			"colorMode": "background", "graphMode": "none", "textMode": "value", "justifyMode": "center", "orientation": "auto",
			"reduceOptions": object{"calcs": []string{"lastNotNull"}},
		}
	case "table":
		targets[0]["format"] = "table"
		m["transformations"] = []object{{"id": "organize", "options": object{"excludeByName": object{"Time": true}, "renameByName": object{"Value": p.Show[0][0]}}}}
	default:
		defaults["min"], defaults["custom"] = 0, object{"fillOpacity": 8, "showPoints": "never"}
		m["options"] = object{
			"legend":  object{"showLegend": true, "displayMode": "list", "placement": "bottom", "calcs": []string{}},
			"tooltip": object{"mode": "multi", "sort": "desc"},
		}
	}
	return m
}

// thresholds returns the panel's colour steps. The base colour, which Grafana uses when there is no data, is grey so that missing data
// does not look healthy.
func (p panel) thresholds() object {
	const belowAll = -1000
	steps := []object{{"color": "#6e7079", "value": nil}, {"color": p.Colors[0], "value": belowAll}}
	for i := 1; i < len(p.Colors); i += 2 {
		steps = append(steps, object{"value": p.Colors[i], "color": p.Colors[i+1]})
	}
	return object{"mode": "absolute", "steps": steps}
}

func (p panel) mappings() []object {
	if len(p.Words) == 0 {
		return []object{}
	}
	words := object{}
	for value, word := range p.Words {
		words[value] = object{"text": word}
	}
	return []object{{"type": "value", "options": words}}
}
