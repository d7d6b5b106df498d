"""The part of the feature that runs in the agent: a Standby's copy of the Active's newer software (decision 0111)."""
