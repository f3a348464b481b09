"""What the benchmarks and the chaos runs share. No command for operators imports it."""
