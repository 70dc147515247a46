package metrics

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/quorate-db/quorate/internal/admission"
)

func admissionReadings() []reading[Snapshot] {
	readings := []reading[Snapshot]{
		gaugeOf("quorate_admission_limit",
			"Limit on concurrent client work, in units of one small request; forwarded work has a higher limit.",
			func(s *Snapshot) float64 { return float64(s.Admission.Limit) }),
		gaugeOf("quorate_admission_running", "Work in progress, in units of one small request.",
			func(s *Snapshot) float64 { return float64(s.Admission.Running) }),
		gaugeOf("quorate_admission_waiting", "Requests that wait for their turn.",
			func(s *Snapshot) float64 { return float64(s.Admission.Waiting) }),
		gaugeOf("quorate_admission_shard_waiting", "Requests that wait for an unavailable, silent or distant shard.",
			func(s *Snapshot) float64 { return float64(s.Admission.Parked) }),
		counterOf("quorate_admission_shard_refused_total", "Requests that were refused because too many wait for their shard.",
			func(s *Snapshot) float64 { return float64(s.Admission.ShardFull) }),
		gaugeOf("quorate_admission_scheduler_delay_seconds",
			"Recent average time that work waits for a processor; 0 while few requests run.",
			func(s *Snapshot) float64 { return s.Admission.Delay.Seconds() }),
		gaugeOf("quorate_admission_overloaded", "1 while the node has more requests than it can serve.",
			func(s *Snapshot) float64 { return asNumber(s.Admission.Overload != nil) }),
		counterOf("quorate_admission_waited_total", "Requests that were admitted after a wait.",
			func(s *Snapshot) float64 { return float64(s.Admission.Waited) }),
		counterOf("quorate_admission_wait_seconds_total", "Total queueing time of the requests that were admitted.",
			func(s *Snapshot) float64 { return s.Admission.Wait.Seconds() }),
	}
	const refused = "quorate_admission_refused_total"
	for _, why := range []admission.Reason{admission.ReasonWait, admission.ReasonDeadline, admission.ReasonLeft} {
		desc := prometheus.NewDesc(refused,
			"Requests that left the queue unserved: after too long a wait, because of their deadline, or because their client had left.",
			nil, prometheus.Labels{"reason": why.String()})
		readings = append(readings, reading[Snapshot]{refused, desc, prometheus.CounterValue,
			func(s *Snapshot) float64 { return float64(s.Admission.Refused[why]) }})
	}
	return readings
}
