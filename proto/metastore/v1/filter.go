package metastorev1

import (
	fmt "fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
)

// FilterOf returns a filter that matches exactly the given services, or nil if there are none.
func FilterOf(services []string) *DeleteFilter {
	if len(services) == 0 {
		return nil
	}
	var quoted []string
	for _, service := range services {
		quoted = append(quoted, regexp.QuoteMeta(service))
	}
	// The filter has anchors of its own, so that it is safe however a worker applies it.
	return &DeleteFilter{ServiceNameRegex: "^(?:" + strings.Join(quoted, "|") + ")$"}
}

// Compile returns the expression that matches the whole names of the filter's services.
func (f *DeleteFilter) Compile() (*regexp.Regexp, error) {
	// An expression such as "a)|(b" must not escape the anchors.
	if _, err := regexp.Compile(f.GetServiceNameRegex()); err != nil {
		return nil, err
	}
	return regexp.Compile("^(?:" + f.GetServiceNameRegex() + ")$")
}

// DescribeDeletions returns a warning about those of another metastore's jobs that delete services, or "" if none does.
func DescribeDeletions(jobs []*CompactionJob) string {
	const namedMax = 10
	distinct := map[string]bool{}
	for _, job := range jobs {
		if filter := job.GetDeleteFilter(); filter != nil {
			distinct[fmt.Sprintf("%.100q of tenant %.150q", filter.GetServiceNameRegex(), job.GetTenant())] = true
		}
	}
	if len(distinct) == 0 {
		return ""
	}
	named := slices.Sorted(maps.Keys(distinct))[:min(len(distinct), namedMax)]
	return fmt.Sprintf("the source has unfinished deletions of services (%d in all): %s; Skerry does not take them over, so the data stays: "+
		"let the source's workers finish first, or delete the services again in Skerry, which also deletes their later data", len(distinct), strings.Join(named, ", "))
}
