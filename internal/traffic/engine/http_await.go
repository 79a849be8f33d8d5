package engine

// suspend makes an exchange wait in phase p for a result from another goroutine. Only readAhead
// reads the client meanwhile. The wait has no timer, so the result must come within a limited time.
//
// Any goroutine may call resume, once. The loop then calls next with the client's unconsumed bytes,
// unless the exchange has ended.
func (l *loop) suspend(ex *exchange, p phase, input []byte) (resume func(next func(input []byte))) {
	l.saveInput(ex.client, input)
	ex.phase = p
	wait := pendingDial{&ex.dialing, ex.dialing.id} // the ID changes when the exchange ends
	return func(next func([]byte)) {
		l.post(func(l *loop) {
			if wait.isOver() || ex.phase != p || l.engine.ended.Load() {
				return
			}
			defer l.recoverPanic(ex.client)
			ex.phase = phaseStarting
			next(l.input(ex.client))
		})
	}
}
