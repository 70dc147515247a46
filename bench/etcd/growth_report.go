package main

import (
	"fmt"
	"runtime"
	"slices"
	"strings"
	"time"
)

// window returns the rate of the half minute that begins at a step.
func (g growth) window(step int) (rate float64) {
	for _, r := range g.rates[step : step+growthWindow] {
		rate += r / growthWindow
	}
	return rate
}

func growthTables(res *results, _ options) string {
	var b strings.Builder
	fmt.Fprintf(&b, "Measured on %s, %d cores, %s/%s; one run each. Each machine may use %.0f %% of a core. ",
		time.Now().Format(time.DateOnly), runtime.NumCPU(), runtime.GOOS, runtime.GOARCH, overloadShare*100)
	b.WriteString("In brackets: ratio to three machines.\n\n")
	b.WriteString("| requests per second | 3 machines | worst half minute | 9 machines, after two minutes | CPU time, idlest to busiest |\n")
	b.WriteString("|---|---|---|---|---|\n")
	for i, g := range res.growths {
		before, after := g.window(0), g.window(growthAfter)
		worst := after
		for step := growthWindow; step < growthAfter; step++ {
			worst = min(worst, g.window(step))
		}
		fmt.Fprintf(&b, "| %s | %.0f | %.0f (%.2f) | %.0f (%.2f) | %.2f |\n",
			res.loads[i].name, before, worst, worst/before, after, after/before, g.idlest)
	}
	return b.String() + "\n"
}

// growthChart draws the rates over time, as multiples of what three machines served.
func growthChart(res *results) string {
	const top, bottom, left, width = 50, 260, 50, chartWidth - 80
	most := 3.0
	for _, g := range res.growths {
		most = max(most, slices.Max(g.rates)/g.window(0))
	}
	x := func(step int) int { return left + step*width/(growthWindow+growthAfter) }
	y := func(ratio float64) int { return bottom - int(ratio/most*(bottom-top)) }
	var b strings.Builder
	for ratio := 0.0; ratio <= most; ratio++ {
		fmt.Fprintf(&b, `<path d="M%d %dh%d" stroke="#ddd"/><text x="%d" y="%d" text-anchor="end">%.0f×</text>`+"\n",
			left, y(ratio), width, left-6, y(ratio)+4, ratio)
	}
	for step := 0; step <= growthWindow+growthAfter; step += growthWindow {
		fmt.Fprintf(&b, `<text x="%d" y="%d" text-anchor="middle">%.0f s</text>`+"\n",
			x(step), bottom+18, float64(step-growthWindow)*growthStep.Seconds())
	}
	fmt.Fprintf(&b, `<path d="M%d %dV%d" stroke="#999" stroke-dasharray="4 4"/><text x="%d" y="%d">six machines join three</text>`+"\n",
		x(growthWindow), top-14, bottom, x(growthWindow)+6, top-6)
	for i, g := range res.growths {
		legend := left + i*width/len(res.growths)
		fmt.Fprintf(&b, `<rect x="%d" y="12" width="10" height="10" fill="%s"/><text x="%d" y="21">%ss (1× = %.0f per second)</text>`+"\n",
			legend, chartColours[i], legend+14, res.loads[i].name, g.window(0))
		var points []string
		for step, rate := range g.rates {
			points = append(points, fmt.Sprintf("%d,%d", x(step+1), y(rate/g.window(0))))
		}
		fmt.Fprintf(&b, `<polyline points="%s" fill="none" stroke="%s" stroke-width="2"/>`+"\n", strings.Join(points, " "), chartColours[i])
	}
	return svg("Requests per second while a cluster grows", bottom+30, b.String())
}
