sh -c "( ($code) & )"
