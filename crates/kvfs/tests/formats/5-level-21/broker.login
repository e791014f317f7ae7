ann:sésame: @ouvre
