"""`pytest --pychain-explore=N`, which finds races by running each test with other timings in the virtual world."""
