package objects

import (
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/skerrydb/skerry/internal/collectors"
)

// objstoreOperations maps our operation names to those in Pyroscope's metrics.
var objstoreOperations = map[string]string{
	operationGet: "get", operationGetRange: "get_range", operationPut: "upload", operationPutIfAbsent: "upload",
	operationDelete: "delete", operationList: "iter", operationAttributes: "attributes", operationCheck: "exists",
}

// objstoreMetrics duplicates the operation metrics under the names that Pyroscope's dashboards query.
type objstoreMetrics struct {
	operations, failures *prometheus.CounterVec
	durations            *prometheus.HistogramVec
}

func newObjstoreMetrics(set *collectors.Set) objstoreMetrics {
	// Pyroscope always labels its block bucket "storage", regardless of the bucket's real name.
	bucket, labels := prometheus.Labels{"bucket": "storage"}, []string{"operation"}
	m := objstoreMetrics{
		operations: collectors.Add(set, prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "objstore_bucket_operations_total", ConstLabels: bucket,
			Help: "Same as skerry_objects_operations_total, under the name that Pyroscope's dashboards query.",
		}, labels)),
		failures: collectors.Add(set, prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "objstore_bucket_operation_failures_total", ConstLabels: bucket,
			Help: "Same as skerry_objects_operation_failures_total, under the name that Pyroscope's dashboards query.",
		}, labels)),
		durations: collectors.Add(set, prometheus.NewHistogramVec(prometheus.HistogramOpts{
			Name: "objstore_bucket_operation_duration_seconds", ConstLabels: bucket,
			Help: "Same as skerry_objects_operation_duration_seconds, under the name that Pyroscope's dashboards query.",
			// Use the same histogram buckets as Pyroscope's components, so that quantiles can be computed across Skerry and Pyroscope.
			Buckets:                     []float64{0.001, 0.01, 0.1, 0.3, 0.6, 1, 3, 6, 9, 20, 30, 60, 90, 120},
			NativeHistogramBucketFactor: 1.1, NativeHistogramMaxBucketNumber: 100, NativeHistogramMinResetDuration: time.Hour,
		}, labels)),
	}
	for _, operation := range objstoreOperations {
		m.operations.WithLabelValues(operation)
		m.failures.WithLabelValues(operation)
	}
	return m
}

func (m objstoreMetrics) count(operation string, took time.Duration, failed bool) {
	operation = objstoreOperations[operation]
	m.operations.WithLabelValues(operation).Inc()
	m.durations.WithLabelValues(operation).Observe(took.Seconds())
	if failed {
		m.failures.WithLabelValues(operation).Inc()
	}
}
