pools:
	fn:
		nodes: [ "a:80" ]
