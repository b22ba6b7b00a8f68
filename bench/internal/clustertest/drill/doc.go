// Package drill has a real Prometheus watch real clusters that are broken, one fault each. The alerts of
// deploy/monitoring must name the fault, no other alert may fire, and all must end once the fault is mended. It runs
// only when it is asked for:
//
//	go test ./bench/internal/clustertest/drill -v -timeout 1h -parallel 3 -drill.prometheus "$(which prometheus)"
//
// Alerts wait for minutes, so the times in the rules are divided by -drill.speed. The cluster's own times are not: at
// speed 30 a restart of three seconds looks like one of a minute and a half.
package drill
