package limit

import (
	"context"
	"testing"
	"testing/synctest"
	"time"
)

func TestBudgetServesInOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := NewBudget(10, nil)
		if !b.Take(8) || b.Await(t.Context(), 3, 8, nil) {
			t.Fatal("a request that can never fit was not refused at once")
		}
		served := make(chan int64, 3)
		for i, n := range []int64{9, 6, 1} {
			go func() {
				ctx, cancel := context.WithTimeout(t.Context(), time.Duration(i+1)*time.Second)
				defer cancel()
				if b.Await(ctx, n, 0, nil) {
					served <- n
				}
			}()
			synctest.Wait()
		}
		time.Sleep(time.Second) // virtual: the first one gives up
		synctest.Wait()
		if len(served) != 0 {
			t.Fatalf("%d bytes overtook an earlier request", <-served)
		}
		b.Release(8)
		if sum := <-served + <-served; sum != 7 || b.Used() != 7 {
			t.Errorf("%d bytes were served, and %d are held", sum, b.Used())
		}
	})
}

func TestBudgetTakesFromAllLevelsOrNone(t *testing.T) {
	node := NewBudget(10, nil)
	half := NewBudget(5, &node)
	own := NewBudget(8, &node)
	further := own.Under(&half)
	want := func(used [3]int64) {
		t.Helper()
		if got := [3]int64{own.Used(), half.Used(), node.Used()}; got != used {
			t.Fatalf("used %v, want %v", got, used)
		}
	}
	own.Take(1)
	further.Take(4)
	want([3]int64{5, 4, 5})
	node.Force(5)
	for n, full := range map[int64]*Budget{1: &node, 2: &half, 4: &own} {
		if level, lack := further.Lacks(n); level != full || lack != 1 || further.Take(n) {
			t.Errorf("%d was not refused by the budget of %d", n, full.Size())
		}
		want([3]int64{5, 4, 10})
	}
	further.Release(4)
	want([3]int64{1, 0, 6})
}

func TestBudgetDoesNotAllocate(t *testing.T) {
	node := NewBudget(10, nil)
	own := NewBudget(5, &node)
	allocations := testing.AllocsPerRun(10, func() {
		if !own.Queued() && own.CountsIn(&node) && own.Free() > 0 && own.Take(1) {
			own.Force(1)
			own.Release(2)
		}
	})
	if allocations != 0 {
		t.Errorf("%v allocations", allocations)
	}
}
