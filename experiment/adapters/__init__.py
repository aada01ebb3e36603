"""Run the experiment and the contract tests against other stores."""
